/**
 * Shows and changes one key.
 *
 * Every write is a compare-and-set on the version that was shown. Bytes that a text area would change or hide are
 * edited as escapes, and a TTL is kept unless it is changed.
 */

import { useRef, useState } from "preact/hooks";
import { ApiError, hasCode } from "../../api/http";
import { type Stored, get, put, remove } from "../../api/keys";
import { type Bytes, decoded, escaped, plainText, toBytes, unescaped } from "../../lib/bytes";
import { size } from "../../lib/format";
import { useAction, useLoad } from "../../lib/hooks";
import { indented } from "../../lib/json";
import { inOneUnit, ttlText } from "../../lib/ttl";
import { prefixes } from "../../model/session";
import { Dialog, useDialog } from "../../ui/dialog";
import { Check, Input } from "../../ui/form";
import { Await, Button, Notice } from "../../ui/parts";
import { Block, Text } from "../../ui/text";

/** A text area with more is too slow. */
const EDITABLE_BYTES = 256 * 1024;
const ESCAPES = "\\xNN is a byte, and \\\\ a backslash.";

interface Props {
  keyspace: string;
  name: Bytes;
  onChange: () => void;
}

export function OpenKey(props: Props) {
  const stored = useLoad("", (signal) => get(props.keyspace, props.name, signal));
  if (stored.data) return <Editor {...props} stored={stored.data} />;
  return (
    <Dialog title="Key">
      <Await on={stored}>{() => <p>The key has been deleted, or has expired.</p>}</Await>
    </Dialog>
  );
}

/** A value as it is edited. */
interface Draft {
  text: string;
  isEscaped: boolean;
}

function draftOf(value: Bytes, wantsEscapes = false): Draft {
  const plain = wantsEscapes ? null : plainText(value);
  return { text: plain ?? escaped(value, true), isEscaped: plain === null };
}

const bytesOf = ({ text, isEscaped }: Draft): Bytes => (isEscaped ? unescaped(text) : toBytes(text));

const ttlOf = (stored: Stored | null): string =>
  stored?.expiresAt ? ttlText(stored.expiresAt - performance.now()) : "";

/** With `stored` null it adds a key, and `name` is the beginning of that. */
export function Editor({ keyspace, name, onChange, stored }: Props & { stored: Stored | null }) {
  const isLong = (stored?.value.length ?? 0) > EDITABLE_BYTES;
  const [keyText, setKeyText] = useState(() => escaped(name));
  const [draft, setDraft] = useState(() => draftOf(stored && !isLong ? stored.value : toBytes("")));
  const [first] = useState({ keyText, text: draft.text });
  const [shownTtl, setShownTtl] = useState(() => ttlOf(stored));
  const [ttl, setTtl] = useState(shownTtl);
  /** What another writer has stored meanwhile, and under which key. Null is a deletion. */
  const [conflict, setConflict] = useState<{ keyText: string; stored: Stored | null; mayBeOwn: boolean }>();
  const [isDeleting, setDeleting] = useState(false);
  const action = useAction();
  const dialog = useDialog();
  /** Whether an attempt since the last conflict may have taken effect. */
  const isUncertainRef = useRef(false);
  const newer = conflict?.keyText === keyText ? conflict.stored : undefined;
  const base = newer === undefined ? stored : newer;
  const key = stored ? name : unescaped(keyText);
  const mayWrite = prefixes(keyspace, "write").some((prefix) => !stored || decoded(name).startsWith(prefix));
  const refusal = mayWrite ? undefined : "Requires the role write on this key";

  const showConflict = (now: Stored | null): void => {
    setConflict({ keyText, stored: now, mayBeOwn: isUncertainRef.current });
    isUncertainRef.current = false;
    if (stored && now && ttl === shownTtl) {
      const left = ttlOf(now);
      setShownTtl(left);
      setTtl(left);
    }
    setDeleting(false);
  };
  const write = async (change: (version: string) => Promise<void>): Promise<void> => {
    try {
      await change(base?.version ?? "0");
    } catch (error) {
      isUncertainRef.current ||= error instanceof ApiError && error.leavesOutcomeOpen;
      if (!hasCode(error, "version_mismatch") || !dialog.isOpen()) throw error;
      const now = await get(keyspace, key);
      if (!dialog.isOpen()) throw error;
      // A key that is gone needs no deletion, whoever has deleted it.
      if (now || !isDeleting) return showConflict(now);
    }
    onChange();
    dialog.close();
  };
  const save = (): Promise<void> => {
    const kept = stored && ttl === shownTtl ? (base ?? stored).expiresAt : undefined;
    if (kept && kept <= performance.now()) throw new Error("the key has expired: enter a new time to live, or none");
    const lasting = kept === undefined ? inOneUnit(ttl) : kept ? `${Math.ceil(kept - performance.now())}ms` : "";
    const value = isLong ? (base ?? stored!).value : bytesOf(draft);
    return write((version) => put(keyspace, key, value, { version, ttl: lasting }));
  };

  if (isDeleting) {
    const work = () => write((version) => remove(keyspace, key, version));
    return (
      <Dialog
        key="delete"
        back={() => setDeleting(false)}
        title="Delete this key?"
        action={action}
        submit={{ text: "Delete", work, isDestructive: true }}
      >
        <p class="mono">
          <Text of={key} isKey />
        </p>
        <p>This cannot be undone.</p>
      </Dialog>
    );
  }
  const extra = stored && (
    <>
      <Button refusal={refusal} onClick={() => setDeleting(true)}>
        Delete…
      </Button>
      <Button onClick={() => download(stored.value)}>Download</Button>
    </>
  );
  const hasConflict = newer !== undefined;
  const text = !hasConflict ? "Save" : !newer ? "Create again" : isLong ? "Set its time to live" : "Overwrite";
  const submit = { text, work: save, refusal, isDestructive: hasConflict, ignoresEnter: hasConflict };
  return (
    <Dialog
      title={
        stored ? (
          <span class="mono">
            <Text of={name} limit={300} isKey />
          </span>
        ) : (
          "New key"
        )
      }
      action={action}
      submit={submit}
      extra={extra}
      hasEdits={keyText !== first.keyText || draft.text !== first.text || ttl !== shownTtl}
    >
      {stored ? (
        <p class="muted">
          Version {stored.version} · {size(stored.value.length)}
        </p>
      ) : (
        <Input label="Key" value={keyText} onChange={setKeyText} required hint={ESCAPES} />
      )}
      {isLong ? <LongValue value={stored!.value} /> : <Value draft={draft} onChange={setDraft} readOnly={!mayWrite} />}
      <Input
        label="Time to live"
        value={ttl}
        onChange={setTtl}
        readOnly={!mayWrite}
        placeholder="none"
        hint="Such as 30s, 5m, 7d or 1h 30m."
      />
      {hasConflict && <Conflict newer={newer} mayBeOwn={conflict!.mayBeOwn} isNew={!stored} />}
    </Dialog>
  );
}

function Value({ draft, onChange, readOnly }: { draft: Draft; onChange: (draft: Draft) => void; readOnly: boolean }) {
  const needsEscapes = draft.isEscaped && plainText(bytesOf(draft)) === null;
  // It does not follow the draft, or the dialog would jump with each keystroke.
  const [json] = useState(() => !draft.text.includes("\n") && indented(draft.text));
  return (
    <>
      <Input
        label="Value"
        rows={json ? 4 : 9}
        value={draft.text}
        readOnly={readOnly}
        onChange={(text) => onChange({ ...draft, text })}
      />
      {json && (
        <details open>
          <summary class="muted">The stored JSON</summary>
          <Block of={json} />
        </details>
      )}
      {needsEscapes ? (
        <small class="muted">This value has invisible characters, or is not UTF-8. {ESCAPES}</small>
      ) : (
        <Check
          label={`Use escapes: ${ESCAPES}`}
          value={draft.isEscaped}
          onChange={(wanted) => onChange(draftOf(bytesOf(draft), wanted))}
        />
      )}
    </>
  );
}

function LongValue({ value }: { value: Bytes }) {
  return (
    <>
      <Block of={value.slice(0, 4096)} />
      <small class="muted">
        This is its beginning. Change a value of more than {size(EDITABLE_BYTES)} with <code>raft-kv-client put</code>.
      </small>
    </>
  );
}

function Conflict({ newer, mayBeOwn, isNew }: { newer: Stored | null; mayBeOwn: boolean; isNew: boolean }) {
  return (
    <>
      <Notice tone="warn">
        {mayBeOwn ? "Your earlier attempt may have done this: " : "Nothing was written: "}
        {newer
          ? `the key ${isNew ? "exists already" : `now has version ${newer.version}`}, with the value below.`
          : "the key has been deleted, or has expired."}
      </Notice>
      {newer && <Block of={newer.value} />}
    </>
  );
}

function download(value: Bytes): void {
  const href = URL.createObjectURL(new Blob([value], { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: "value.bin" }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

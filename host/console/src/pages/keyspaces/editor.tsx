/**
 * Shows and changes one key.
 *
 * Every write is a compare-and-set on the version that was shown. Bytes that a text area would change or hide are
 * edited as escapes, and the key keeps its value and its TTL unless the user changes them, also after a conflict.
 */

import { useMemo, useRef, useState } from "preact/hooks";
import { ApiError, hasCode } from "../../api/http";
import { type Stored, get, put, remove } from "../../api/keys";
import { type Bytes, decoded, escaped, plainText, toBytes, unescaped } from "../../lib/bytes";
import { size } from "../../lib/format";
import { refresh, useAction, useLoad } from "../../lib/hooks";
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
}

export function OpenKey({ listedVersion, ...props }: Props & { listedVersion: string }) {
  const stored = useLoad("", async (signal) => {
    const found = await get(props.keyspace, props.name, signal);
    if (found?.version !== listedVersion) refresh();
    return found;
  });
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
  /** Whether the user has typed in it. */
  isEdited?: boolean;
}

function draftOf(value: Bytes, wantsEscapes = false): Draft {
  const plain = wantsEscapes ? null : plainText(value);
  return { text: plain ?? escaped(value, true), isEscaped: plain === null };
}

const bytesOf = ({ text, isEscaped }: Draft): Bytes => (isEscaped ? unescaped(text) : toBytes(text));

const ttlOf = (stored: Stored | null): string =>
  stored?.expiresAt ? ttlText(stored.expiresAt - performance.now()) : "";

const isLong = (stored: Stored | null): boolean => (stored?.value.length ?? 0) > EDITABLE_BYTES;

const firstDraft = (stored: Stored | null): Draft => draftOf(stored && !isLong(stored) ? stored.value : toBytes(""));

/** What another writer has stored meanwhile, and under which key. */
interface Change {
  keyText: string;
  /** Null is a deletion. */
  stored: Stored | null;
  mayBeOwn: boolean;
  hasStoppedDeletion: boolean;
}

/** With `stored` null it adds a key, and `name` is the beginning of that. */
export function Editor({ keyspace, name, stored }: Props & { stored: Stored | null }) {
  const [keyText, setKeyText] = useState(() => escaped(name));
  const [draft, setDraft] = useState(() => firstDraft(stored));
  const [shownTtl, setShownTtl] = useState(() => ttlOf(stored));
  const [ttl, setTtl] = useState(shownTtl);
  const [conflict, setConflict] = useState<Change>();
  const [isDeleting, setDeleting] = useState(false);
  const action = useAction();
  const dialog = useDialog();
  /** Whether an attempt since the last conflict may have taken effect. */
  const isUncertainRef = useRef(false);
  const newer = conflict?.keyText === keyText ? conflict.stored : undefined;
  const base = newer === undefined ? stored : newer;
  const latest = stored && (base ?? stored);
  const keepsValue = latest !== null && !draft.isEdited;
  const key = stored ? name : unescaped(keyText);
  const mayWrite = prefixes(keyspace, "write").some((prefix) => !stored || decoded(name).startsWith(prefix));
  const refusal = mayWrite ? undefined : "Requires the role write on this key";

  const showConflict = (now: Stored | null): void => {
    setConflict({ keyText, stored: now, mayBeOwn: isUncertainRef.current, hasStoppedDeletion: isDeleting });
    isUncertainRef.current = false;
    if (stored && now && ttl === shownTtl) {
      const left = ttlOf(now);
      setShownTtl(left);
      setTtl(left);
    }
    if (now && keepsValue) setDraft(firstDraft(now));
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
    dialog.finish(
      <>
        The key{" "}
        <span class="mono">
          <Text of={key} limit={100} isKey />
        </span>{" "}
        was {isDeleting ? "deleted" : "saved"}.
      </>,
    );
  };
  const save = (): Promise<void> => {
    const kept = latest && ttl === shownTtl ? latest.expiresAt : undefined;
    if (kept && kept <= performance.now()) throw new Error("the key has expired: enter a new time to live, or none");
    const lasting = kept === undefined ? inOneUnit(ttl) : kept ? `${Math.ceil(kept - performance.now())}ms` : "";
    const value = keepsValue ? latest.value : bytesOf(draft);
    return write((version) => put(keyspace, key, value, { version, ttl: lasting }));
  };

  if (isDeleting) {
    const work = () => write((version) => remove(keyspace, key, version));
    const isStopped = Boolean(conflict?.hasStoppedDeletion);
    return (
      <Dialog
        key="delete"
        back={() => setDeleting(false)}
        title="Delete this key?"
        action={action}
        submit={{ text: isStopped ? "Delete anyway" : "Delete", work, isDestructive: true, ignoresEnter: isStopped }}
      >
        <p class="mono">
          <Text of={key} isKey />
        </p>
        {isStopped && <Conflict of={conflict!} />}
        <p>This cannot be undone.</p>
      </Dialog>
    );
  }
  const extra = latest && (
    <>
      <Button refusal={refusal} onClick={() => setDeleting(true)}>
        Delete…
      </Button>
      <Button onClick={() => download(latest.value)}>Download</Button>
    </>
  );
  const hasConflict = newer !== undefined;
  const verbOnConflict = !newer
    ? "Create again"
    : !keepsValue
      ? "Overwrite"
      : ttl !== shownTtl && "Set its time to live";
  const text = (hasConflict && verbOnConflict) || "Save";
  const submit = { text, work: save, refusal, isDestructive: text !== "Save", ignoresEnter: hasConflict };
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
      hasEdits={keyText !== escaped(name) || draft.isEdited || ttl !== shownTtl}
    >
      {latest ? (
        <p class="muted">
          Version {latest.version} · {size(latest.value.length)}
        </p>
      ) : (
        <Input label="Key" value={keyText} onChange={setKeyText} required hint={ESCAPES} />
      )}
      {keepsValue && isLong(latest) ? (
        <LongValue value={latest.value} />
      ) : (
        <Value stored={latest} draft={draft} onChange={setDraft} readOnly={!mayWrite} />
      )}
      <Input
        label="Time to live"
        value={ttl}
        onChange={setTtl}
        readOnly={!mayWrite}
        placeholder="none"
        hint="Such as 30s, 5m, 7d or 1h 30m."
      />
      {hasConflict && <Conflict of={conflict!} isNew={!stored} />}
    </Dialog>
  );
}

interface ValueProps {
  stored: Stored | null;
  draft: Draft;
  onChange: (draft: Draft) => void;
  readOnly: boolean;
}

function Value({ stored, draft, onChange, readOnly }: ValueProps) {
  const needsEscapes = draft.isEscaped && plainText(bytesOf(draft)) === null;
  // It does not follow the draft, or the dialog would jump with each keystroke.
  const json = useMemo(() => {
    const { text } = firstDraft(stored);
    return !text.includes("\n") && indented(text);
  }, [stored]);
  return (
    <>
      <Input
        label="Value"
        rows={json ? 4 : 9}
        value={draft.text}
        readOnly={readOnly}
        onChange={(text) => onChange({ ...draft, text, isEdited: true })}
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
          onChange={(wanted) => onChange({ ...draft, ...draftOf(bytesOf(draft), wanted) })}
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

function Conflict({ of: { stored: newer, mayBeOwn, hasStoppedDeletion }, isNew }: { of: Change; isNew?: boolean }) {
  return (
    <>
      <Notice tone="warn">
        {mayBeOwn
          ? "Your earlier attempt may have done this: "
          : `Nothing was ${hasStoppedDeletion ? "deleted" : "written"}: `}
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

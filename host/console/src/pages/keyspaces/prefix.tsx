/** The prefix that selects keys, objects or events. */

import { useState } from "preact/hooks";
import { type Bytes, escaped, toBytes, unescaped } from "../../lib/bytes";
import { prefixes } from "../../model/session";
import { Form, Input } from "../../ui/form";
import { Button } from "../../ui/parts";

/** It begins as the first that the user may read. `text` is the escaped form of `bytes`. */
export function usePrefix(keyspace: string, verb: string, onSubmit?: () => void) {
  const [text, setText] = useState(() => escaped(toBytes(prefixes(keyspace, "read")[0] ?? "")));
  const [typed, setTyped] = useState(text);
  const submit = (): void => {
    setText(typed);
    onSubmit?.();
  };
  const form = (
    <Form inline onSubmit={submit}>
      <Input label="Prefix" value={typed} onChange={setTyped} placeholder="all" />
      <Button>{verb}</Button>
    </Form>
  );
  const bytes: Bytes = unescaped(text);
  return { text, bytes, form };
}

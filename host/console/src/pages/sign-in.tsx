import { useEffect, useRef, useState } from "preact/hooks";
import { useAction } from "../lib/hooks";
import { signIn } from "../model/session";
import { Form, Labelled } from "../ui/form";
import { Button, Notice } from "../ui/parts";
import { Prose } from "../ui/text";

export function SignIn({ error }: { error?: Error }) {
  const [typed, setTyped] = useState("");
  const action = useAction();
  const input = useRef<HTMLInputElement>(null);
  useEffect(() => input.current?.select(), [error]);
  const hint = (
    <>
      <code>raft-kv-client user add</code> prints one. It is kept until this tab is closed.
    </>
  );
  return (
    <main class="alone card">
      <Form onSubmit={() => action.run(() => signIn(typed))}>
        <h1 class="brand">
          <img src="icon.svg" alt="" width="30" height="30" /> Sign in to RaftKV
        </h1>
        <Labelled label="Token" hint={hint}>
          {(ids) => (
            <input
              {...ids}
              ref={input}
              type="password"
              required
              value={typed}
              onInput={(event) => setTyped(event.currentTarget.value)}
            />
          )}
        </Labelled>
        {error && (
          <Notice tone="bad">
            <span>
              <strong>The token was refused:</strong> <Prose of={error.message} />
            </span>
          </Notice>
        )}
        {!isSecureContext && <Notice tone="warn">This connection has no TLS, so others can read the token.</Notice>}
        <Button kind="primary">Sign in</Button>
      </Form>
    </main>
  );
}

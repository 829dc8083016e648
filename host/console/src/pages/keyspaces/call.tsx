/** Calls of a plugin: an object's methods from forms, or any plugin with bytes. */

import { useMemo, useState } from "preact/hooks";
import { type Call, send } from "../../api/calls";
import { isUnknownRequest, path } from "../../api/http";
import { type Bytes, decoded, toBytes, unescaped } from "../../lib/bytes";
import { millis } from "../../lib/format";
import { refresh, useAction } from "../../lib/hooks";
import { indented } from "../../lib/json";
import { type Argument, type Description, type Method, bodyOf, fieldsOf, methodsOf } from "../../model/interface";
import { unlessWriter } from "../../model/session";
import { Check, Form, Input, Select } from "../../ui/form";
import { Badge, Button, Card, Empty, Failure } from "../../ui/parts";
import { Block, Prose, Text } from "../../ui/text";

/** `ifUnknown` is the advice for a request that the plugin cannot parse. */
function useCall(keyspace: string, format: (answer: Bytes) => string | Bytes, ifUnknown?: string) {
  const action = useAction();
  const [answer, setAnswer] = useState<{ text: string | Bytes; ms: number }>();
  const [wasCommand, setWasCommand] = useState(false);
  const run = (make: () => Call): void =>
    action.run(async () => {
      setAnswer(undefined);
      const [call, start] = [make(), performance.now()];
      setWasCommand(call.isCommand);
      const bytes = await send(keyspace, call).finally(() => call.isCommand && refresh());
      setAnswer({ text: format(bytes), ms: performance.now() - start });
    });
  const submit = (isCommand: boolean) => {
    return (
      <div class="row">
        <Button kind="primary" refusal={action.isBusy ? "Under way" : isCommand ? unlessWriter(keyspace) : undefined}>
          {isCommand ? "Run command" : "Run query"}
        </Button>
        <span class="muted">{isCommand ? "A command changes data at once." : "A query changes nothing."}</span>
      </div>
    );
  };
  const outcome = (
    <>
      <Failure error={action.error} isWrite={wasCommand}>
        {ifUnknown && isUnknownRequest(action.error) && <small>{ifUnknown}</small>}
      </Failure>
      {answer && (
        <div class="stack tight" role="status" aria-label="Answer">
          <span>
            <Badge tone="good">answered</Badge> <span class="muted">in {millis(answer.ms)}</span>
          </span>
          <Block of={answer.text} />
        </div>
      )}
    </>
  );
  return { run, submit, outcome };
}

interface Props {
  keyspace: string;
  object: string;
}

export function Methods({ description, type, ...props }: Props & { description: Description; type: string }) {
  const methods = useMemo(() => methodsOf(description, type), [description, type]);
  const [name, setName] = useState("");
  // The first is a query, so that a stray Enter changes nothing.
  const method = methods.find((one) => one.name === name) ?? methods.find((one) => one.isQuery) ?? methods[0];
  const choice = method && (
    <div class="row inline">
      <Select
        label="Method"
        value={method.name}
        onChange={setName}
        options={methods.map((one) => [one.name, `${one.name} (${one.isQuery ? "query" : "command"})`])}
      />
    </div>
  );
  return (
    <Card
      title={
        <span class="mono">
          <Text of={props.object} limit={300} />
        </span>
      }
      actions={choice}
    >
      {method ? (
        <MethodForm
          key={[method.name, ...fieldsOf(method.arguments).map(({ name }) => name)].join()}
          method={method}
          {...props}
        />
      ) : (
        <Empty title="This type has no public methods" />
      )}
    </Card>
  );
}

const readable = (answer: Bytes): string | Bytes => indented(decoded(answer)) ?? answer;

function MethodForm({ keyspace, object, method }: Props & { method: Method }) {
  const initial = ({ name, isRequired, choices, example }: Argument): [string, string] => [
    name,
    isRequired ? (choices[0] ?? example) : "",
  ];
  const [typed, setTyped] = useState(() => new Map(fieldsOf(method.arguments).map(initial)));
  const [blanks, setBlanks] = useState(new Map<string, string>());
  const { run, submit, outcome } = useCall(keyspace, readable);
  const isCommand = !method.isQuery;
  const call = (): Call => ({
    target: path`objects/-/${method.name}`,
    key: toBytes(object),
    body: toBytes(bodyOf(method.arguments, typed, blanks)),
    isCommand,
  });
  const blank = ({ name, blanks: all }: Argument) => (
    <select
      class="small"
      aria-label={`If ${name} is empty`}
      value={blanks.get(name) ?? ""}
      onChange={({ currentTarget: { value } }) => setBlanks((old) => new Map(old).set(name, value))}
    >
      <option value="">leave out</option>
      {all.map((json) => (
        <option value={json}>send {json}</option>
      ))}
    </select>
  );
  const field = (argument: Argument) => {
    const { name, kind, type, isRequired, choices, example } = argument;
    const shared = {
      label: name,
      value: typed.get(name) ?? "",
      hint: (
        <>
          <Text of={type} limit={600} />
          {!isRequired && <>, optional. If empty: {blank(argument)}</>}
        </>
      ),
      onChange: (text: string) => setTyped((old) => new Map(old).set(name, text)),
    };
    if (kind === "json")
      return (
        <div class="whole">
          <Input {...shared} rows={5} placeholder={example} />
        </div>
      );
    if (kind !== "choice") return <Input {...shared} />;
    return <Select {...shared} options={(isRequired ? choices : ["", ...choices]).map((choice) => [choice, choice])} />;
  };
  return (
    <div class="padded">
      <Form onSubmit={() => run(call)}>
        {method.description && (
          <p>
            <Prose of={method.description} />
          </p>
        )}
        {method.arguments.length > 0 && <div class="fields">{fieldsOf(method.arguments).map(field)}</div>}
        {submit(isCommand)}
        {outcome}
      </Form>
    </div>
  );
}

/** For each shipped plugin, a command and a query on the key `a`. */
const EXAMPLES = new Map([
  ["lock", ['{"op": "acquire", "lock": "a", "owner": "ann", "ttl_ms": 30000}', '{"op": "holder", "lock": "a"}']],
  ["queue", ['{"op": "send", "body": "hello"}', '{"op": "status"}']],
  ["ledger", ['{"op": "open", "account": "ann", "deposit": 100}', '{"op": "balance", "account": "ann"}']],
]);

const KEY_HINTS = new Map([
  ["lock", "The lock's name."],
  ["queue", "The queue's name."],
]);

export function RawCall({ keyspace, plugin = "" }: { keyspace: string; plugin?: string }) {
  const [command, query] = EXAMPLES.get(plugin) ?? [];
  const [key, setKey] = useState("");
  const [body, setBody] = useState("");
  const [isCommand, setCommand] = useState(false);
  const [isEscaped, setEscaped] = useState(false);
  const advice = "Check the request, and the box “Send it as a command”.";
  const { run, submit, outcome } = useCall(keyspace, (answer) => answer, advice);
  const bytes = isEscaped ? unescaped : toBytes;
  const call = (): Call => ({ target: isCommand ? "apply/" : "query/", key: bytes(key), body: bytes(body), isCommand });
  const example = (title: string, request: string, asCommand: boolean) => {
    const fill = (): void => {
      setKey(key || "a");
      setBody(request.replace('"lock": "a"', () => `"lock": ${JSON.stringify(key || "a")}`));
      setCommand(asCommand);
    };
    return (
      <Button kind="small" onClick={fill}>
        {title}
      </Button>
    );
  };
  return (
    <Card title="Call the plugin">
      <div class="padded">
        <Form onSubmit={() => run(call)}>
          <p class="muted">
            This plugin describes no methods, so a request is in its own format. Commands and queries are different
            requests: tick the box below for a command.
          </p>
          <Input
            label="Key"
            value={key}
            onChange={setKey}
            required
            hint={KEY_HINTS.get(plugin) ?? "The routing key, which selects the slot."}
          />
          <Input label="Request" rows={4} value={body} onChange={setBody} />
          {command && (
            <div class="row">
              <span class="muted">Fill in an example:</span>
              {example("A command", command, true)}
              {example("A query", query!, false)}
            </div>
          )}
          <Check label="Use escapes: \xNN is a byte, and \\ a backslash." value={isEscaped} onChange={setEscaped} />
          <Check label="Send it as a command, which may write" value={isCommand} onChange={setCommand} />
          {submit(isCommand)}
          {outcome}
        </Form>
      </div>
    </Card>
  );
}

// Runs the steps of a scenario through @grpc/grpc-js. README.md describes the format.

import { readFileSync } from "node:fs";
import * as grpc from "@grpc/grpc-js";
import * as loader from "@grpc/proto-loader";

const TIMEOUT_MS = 60_000;
// The fields of requests that hold bytes: the loader would read their text as base64.
const BYTES_FIELDS = new Set(["key", "value", "prefix", "cursor", "command", "request", "module"]);

interface Outcome {
  response?: any;
  error?: { code: string; message?: string; detail: object };
}

interface Step extends Outcome {
  name: string;
  call: string;
  request: any;
  metadata?: Record<string, string>;
  save?: Record<string, string>;
}

const definitions = loader.loadSync(["raftkv/v1/state_machine.proto", "status.proto"], {
  includeDirs: ["proto/proto", "tests/clients"],
  keepCase: true,
  defaults: true,
  enums: String,
  // Enough for a new cluster. Versions can outgrow a number: applications use String.
  longs: Number,
});

function decode(type: string, bytes: Buffer): any {
  return (definitions[type] as loader.MessageTypeDefinition<object, object>).deserialize(bytes);
}

/** Copies a value, with the parts replaced for which `replace` returns something. */
function rewrite(value: any, replace: (value: any, field: string) => unknown, field = ""): any {
  if (value === null) return value;
  const replaced = replace(value, field);
  if (replaced !== undefined) return replaced;
  if (Array.isArray(value)) return value.map((item) => rewrite(item, replace));
  if (typeof value !== "object") return value;
  const fields = Object.entries(value).map(([name, item]) => [name, rewrite(item, replace, name)]);
  return Object.fromEntries(fields);
}

function resolve(step: Step, saved: Map<string, number>): Step {
  return rewrite(step, (value) =>
    value.$saved ? saved.get(value.$saved)! + (value.plus ?? 0) : value.$repeat?.repeat(value.times),
  );
}

function withBytes(request: unknown): any {
  return rewrite(request, (value, field) =>
    typeof value === "string" && BYTES_FIELDS.has(field) ? Buffer.from(value) : undefined,
  );
}

function withText(response: unknown): any {
  return rewrite(response, (value) => (Buffer.isBuffer(value) ? value.toString() : undefined));
}

function matches(expected: any, actual: any): boolean {
  if (typeof expected !== "object") return expected === actual;
  if (actual === undefined || actual === null) return false;
  if (Array.isArray(expected) && expected.length !== actual.length) return false;
  return Object.entries(expected).every(([name, item]) => matches(item, actual[name]));
}

function detailOf(error: grpc.ServiceError): object {
  const [status] = error.metadata.get("grpc-status-details-bin");
  if (!status) return {};
  return decode("raftkv.v1.ErrorDetail", decode("wire.Status", status as Buffer).details[0].value);
}

/** Makes a step's call, and returns its answer or the list of its answers. */
async function invoke(client: grpc.Client, step: Step): Promise<unknown> {
  const [service, name] = step.call.split("/");
  const method = (definitions[`raftkv.v1.${service}`] as loader.ServiceDefinition)[name];
  const codec = [method.path, method.requestSerialize, method.responseDeserialize] as const;
  const request = withBytes(step.request);
  const metadata = new grpc.Metadata();
  Object.entries(step.metadata ?? {}).forEach(([key, value]) => metadata.set(key, value));
  const options = { deadline: Date.now() + TIMEOUT_MS };
  if (!method.responseStream) {
    return new Promise((done, fail) =>
      client.makeUnaryRequest(...codec, request, metadata, options, (error, answer) =>
        error ? fail(error) : done(answer),
      ),
    );
  }
  let stream: AsyncIterable<any>;
  if (method.requestStream) {
    const duplex = client.makeBidiStreamRequest(...codec, metadata, options);
    request.forEach((one: object) => duplex.write(one));
    stream = duplex.end();
  } else {
    stream = client.makeServerStreamRequest(...codec, request, metadata, options);
  }
  const answers = [];
  for await (const answer of stream) answers.push(answer);
  return answers.sort((a, b) => (a.tag ?? 0) - (b.tag ?? 0));
}

async function call(client: grpc.Client, step: Step): Promise<Outcome> {
  try {
    return { response: withText(await invoke(client, step)) };
  } catch (thrown) {
    const error = thrown as grpc.ServiceError;
    if (!error.metadata) throw thrown;
    return { error: { code: grpc.status[error.code], message: error.details, detail: detailOf(error) } };
  }
}

async function main(address: string, scenario: string): Promise<void> {
  const client = new grpc.Client(address, grpc.credentials.createInsecure(), {
    // Values can be longer than the 4 MiB that gRPC receives by default.
    "grpc.max_receive_message_length": 72 << 20,
    "grpc.enable_http_proxy": 0,
  });
  const saved = new Map<string, number>();
  for (const written of JSON.parse(readFileSync(scenario, "utf8")) as Step[]) {
    const step = resolve(written, saved);
    const outcome = await call(client, step);
    if (!matches(step.error ? { error: step.error } : { response: step.response }, outcome)) {
      console.log(`FAILED ${step.name}: ${JSON.stringify(outcome).slice(0, 1000)}`);
      process.exitCode = 1;
      continue;
    }
    for (const [name, field] of Object.entries(step.save ?? {})) {
      saved.set(name, outcome.response[field]);
    }
    console.log(`ok ${step.name}`);
  }
  client.close();
}

main(process.argv[2], process.argv[3]);

import { type MockRequest, type MockResponse, testObjects } from "raftkv-plugin/testing";

type Answer = (request: MockRequest) => MockResponse | void | Promise<MockResponse | void>;

/** A keyspace whose endpoint `api` notes each request as `POST /path`. It answers 200 unless `answers` says otherwise. */
export async function stage<T>(module: string, type: string, answers: Record<string, Answer> = {}) {
  const objects = (await testObjects(module)).of<T>(type);
  const requests: string[] = [];
  objects.onHttp("api", async (request) => {
    const line = `${request.method} ${request.path}`;
    requests.push(line);
    return (await answers[line]?.(request)) ?? { status: 200 };
  });
  return {
    objects,
    object: objects.at("a"),
    requests,
    answers,
    finish: () => objects.finish("a", "run"),
    pass: (milliseconds: number, times = 1) => objects.runFor(milliseconds * times),
  };
}

// A mock payment service for `dev`, which declines amounts above 10,000: `npm run payments`.

import { createServer } from "node:http";
import { json } from "node:stream/consumers";

const port = Number(process.env.PORT ?? 9000);

createServer((request, response) => {
  json(request)
    .then((body) => {
      const status = (body as { amount: number }).amount > 10_000 ? 402 : 200;
      console.log(status, request.url, body, request.headers["idempotency-key"]);
      response.writeHead(status).end("{}");
    })
    .catch(() => response.writeHead(400).end());
}).listen(port, "127.0.0.1", () => console.log(`payments at http://127.0.0.1:${port}`));

// A Narad worker, for Node 18 or later. Usage: node worker.mjs TOPIC

import { setTimeout as sleep } from "node:timers/promises";

const { NARAD_ADDR = "http://127.0.0.1:7942", NARAD_USER, NARAD_PASS } = process.env;
const topicURL = `${NARAD_ADDR}/v1/topics/${process.argv[2]}`;
const headers = { "X-Narad-Client": "worker.mjs" };
if (NARAD_USER) {
  headers.Authorization = "Basic " + Buffer.from(`${NARAD_USER}:${NARAD_PASS}`).toString("base64");
}

// Your code goes here. Return to ack the message, or throw to nack it.
async function handle(message) {
  const { n } = message.payload;
  if (!(n >= 0)) throw new Error("bad job");
  console.log(`job ${n} done`);
}

// Returns the status and the body. Retries while the server is down or busy.
async function call(method, path) {
  for (;;) {
    let problem;
    try {
      const signal = AbortSignal.timeout(30_000);
      const response = await fetch(topicURL + path, { method, headers, signal });
      const [status, body] = [response.status, await response.text()];
      if (response.ok || status === 410) return { status, body };
      problem = `${status} ${body.trim()}`;
      if (status < 500 && status !== 421 && status !== 429) {
        console.error(problem);
        process.exit(1);
      }
    } catch (error) {
      problem = error.cause ?? error;
    }
    console.error(`retrying: ${problem}`);
    await sleep(1000);
  }
}

for (;;) {
  const { status, body } = await call("GET", "/consume?wait=10s");
  if (status === 204) continue; // no message yet
  const message = JSON.parse(body);
  let settle = `/ack?receipt_handle=${message.receipt_handle}`;
  try {
    await handle(message);
  } catch (error) {
    console.error(`job failed: ${error.message}`);
    settle += "&extend=0";
  }
  if ((await call("POST", settle)).status === 410) {
    console.error("the lease is gone: the job may run again");
  }
}

// A Narad worker, for Node 18 or later. Usage: node worker.mjs TOPIC

import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const { NARAD_ADDR = "http://127.0.0.1:7942", NARAD_USER, NARAD_PASS } = process.env;
const { DRAIN_SECONDS = 8 } = process.env; // how long a job may go on after a signal
const { NARAD_CACERT } = process.env; // the authorities to trust instead of the default ones
const ca = NARAD_CACERT ? readFileSync(NARAD_CACERT) : undefined;
const servers = NARAD_ADDR.split(",").map((address) => address.trim().replace(/\/+$/, ""));
if (ca && !servers.every((server) => server.startsWith("https://"))) {
  console.error("NARAD_CACERT needs https:// URLs in NARAD_ADDR");
  process.exit(1);
}
if (process.argv.length < 3) {
  console.error("usage: worker.mjs TOPIC");
  process.exit(1);
}
const frames = "application/vnd.narad.frames"; // unlike JSON, it carries a payload byte for byte
const headers = { "X-Narad-Client": "worker.mjs", Accept: `${frames}, application/json` };
if (NARAD_USER) {
  headers.Authorization = "Basic " + Buffer.from(`${NARAD_USER}:${NARAD_PASS}`).toString("base64");
}
for (const module of [http, https]) module.globalAgent = new module.Agent({ keepAlive: true });

let current = 0; // the index of the server in use
let running = null; // the receipt handle of the job in progress
let stopping = false;

// Your code goes here. Return to ack the message, or throw to fail it.
async function handle(message) {
  const { n, seconds } = JSON.parse(message.payload); // a Buffer of the bytes that were produced
  if (!(n >= 0)) throw new Error("bad job");
  if (seconds) await sleep(seconds * 1000);
  console.log(`job ${n} done`);
}

// Unlike fetch, the http modules can be given an authority.
async function send(url, method, timeoutMs) {
  const { request } = url.startsWith("https:") ? https : http;
  const options = { method, headers, ca, signal: AbortSignal.timeout(Math.ceil(timeoutMs)) };
  const response = await new Promise((resolve, reject) => {
    request(url, options, resolve).on("error", reject).end();
  });
  const hasCode = "x-narad-error-code" in response.headers;
  return { status: response.statusCode, body: await buffer(response), hasCode };
}

// Tries the servers in turn. Returns the status and the body, or status 0 once giveUp().
// A proxy may respond in Narad's place, so a 200 must have the JSON field, and an error a code.
async function call(method, path, timeoutMs, giveUp, field) {
  for (let attempt = 1; !giveUp(); attempt++) {
    const server = current;
    const url = `${servers[server]}/v1/topics/${process.argv[2]}${path}`;
    let problem;
    try {
      const { status, body, hasCode } = await send(url, method, timeoutMs);
      const hasField = status === 200 && field && body.includes(`"${field}":`);
      const leaseGone = status === 410 && hasCode;
      if (status === 204 || hasField || leaseGone) return { status, body };
      problem = `${status} ${String(body).trim().slice(0, 200)}`;
      if (hasCode && status < 500 && status !== 421 && status !== 429) {
        console.error(problem);
        process.exit(1);
      }
    } catch (error) {
      problem = error.cause ?? error;
    }
    console.error(`retrying: ${problem}`);
    current = (server + 1) % servers.length;
    if (attempt % servers.length === 0) await sleep(Math.min(timeoutMs, 1000));
  }
  return { status: 0 };
}

// Acks, nacks, releases or extends a lease, trying for so long. Returns whether it did.
async function post(receipt, ms, params) {
  const path = `/ack?${new URLSearchParams({ receipt_handle: receipt, ...params })}`;
  const deadline = performance.now() + ms;
  const timeoutMs = Math.min(ms / 4, 5000); // leaves time for another server if one is silent
  const { status } = await call("POST", path, timeoutMs, () => performance.now() > deadline);
  return status === 204;
}

// A frame has the length of a message's JSON fields, those, and likewise its payload.
function decode(frame) {
  const end = 4 + frame.readUInt32BE(0);
  return { ...JSON.parse(frame.subarray(4, end)), payload: frame.subarray(end + 4) };
}

// Does one job. Returns false if its lease was lost.
async function run(message, leaseMs, tracked) {
  const receipt = message.receipt_handle;
  if (stopping) return post(receipt, leaseMs, { extend: "release" });
  running = receipt;
  const renewals = setInterval(() => post(receipt, leaseMs, { extend: "true" }), leaseMs / 3);
  let outcome = {};
  try {
    await handle(message);
  } catch (error) {
    outcome = { extend: 0, error: String(error?.message || error).slice(-256) };
    console.error(`job failed: ${outcome.error}`);
  }
  running = null;
  clearInterval(renewals);
  // Let the lease expire: a nack would put the job ahead of all others again.
  if (outcome.extend === 0 && !tracked) return true;
  return post(receipt, leaseMs, outcome);
}

// A job that outlasts the drain is released, which is no failure.
async function stop() {
  stopping = true;
  await sleep(DRAIN_SECONDS * 1000);
  if (running) await post(running, 2000, { extend: "release" });
  else await sleep(2000); // the process ends once the last request of main is done
  process.exit(0);
}

async function main() {
  process.on("SIGTERM", stop).on("SIGINT", stop);
  const described = await call("GET", "?partition=0", 7000, () => stopping, "visibility_timeout_ms");
  if (described.status === 0) return;
  const topic = JSON.parse(described.body);
  const leaseMs = Math.min(topic.visibility_timeout_ms, 12 * 3600 * 1000);
  // The wait is short because a stop lets it finish. A tracked topic's timeout can change.
  const consume = "/consume?wait=2s&fair=true" + (topic.tracked ? `&visibility=${leaseMs}ms` : "");
  while (!stopping) {
    const { status, body } = await call("GET", consume, 7000, () => stopping, "receipt_handle");
    if (status === 200 && !(await run(decode(body), leaseMs, topic.tracked))) {
      console.error("the lease is gone: the job may run again");
    }
  }
}

await main();
process.exit(0);

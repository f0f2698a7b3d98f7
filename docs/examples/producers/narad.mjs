// A producer for Narad. Copy this file into your project; it needs Node 18 and nothing else.
//
//     const producer = new Producer();
//     await producer.produce("mail", JSON.stringify({ order: 41 }), { id: "order-41" });

// @ts-check
import { randomInt, randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

/** How long an idle connection is kept. A firewall may forget it without a word. */
const MAX_IDLE_MS = 30_000;

/** A produce has failed. Sending the job again with the same ID is safe. */
export class ProduceError extends Error {
  /**
   * @param {string} message
   * @param {string} id
   * @param {string | undefined} code Narad's last error code, such as "topic_not_found"
   * @param {boolean} maybeStored if false, this call has stored nothing
   */
  constructor(message, id, code, maybeStored) {
    super(message + (maybeStored ? "; the job may have been stored" : ""));
    this.name = "ProduceError";
    this.id = id;
    this.code = code;
    this.maybeStored = maybeStored;
  }
}

/**
 * The result of one request.
 * @typedef {object} Attempt
 * @property {string} [failure] absent if the job is on disk
 * @property {string} [code]
 * @property {boolean} [maybeStored]
 * @property {boolean} [final] no node would respond otherwise
 * @property {boolean} [untrusted] the node's certificate was refused
 * @property {boolean} [wasIdle] a kept connection has broken, which says nothing about its node
 * @property {number} [retryAfterMs]
 */

/** Sends jobs to tracked topics. Create one and share it; calls may overlap. */
export class Producer {
  #nodes;
  #current; // it stays with a node until that fails
  #agents;
  #turns; // a call uses a connection only while it has one
  #timeoutMs;
  #retryForMs;
  /** @type {Record<string, string>} */
  #headers = { "Content-Type": "application/octet-stream", "X-Narad-Client": "narad.mjs" };

  /**
   * Keep the sum of the two times well below the topic's deduplication window.
   * @param {object} [options]
   * @param {string} [options.addresses] the nodes' URLs, with commas; default: NARAD_ADDR
   * @param {string} [options.user] default: NARAD_USER
   * @param {string} [options.password] default: NARAD_PASS, or the line in the file NARAD_PASS_FILE
   * @param {string} [options.caFile] a private authority's certificate; default: NARAD_CACERT
   * @param {number} [options.timeoutMs] limits each attempt; default: 10 s
   * @param {number} [options.retryForMs] no retry begins after this time; default: 60 s
   * @param {number} [options.maxConnections] to each node; further calls wait; default: 64
   */
  constructor({
    addresses = process.env.NARAD_ADDR || "http://127.0.0.1:7942",
    user = process.env.NARAD_USER,
    password = process.env.NARAD_PASS ?? "",
    caFile = process.env.NARAD_CACERT,
    timeoutMs = 10_000,
    retryForMs = 60_000,
    maxConnections = 64,
  } = {}) {
    this.#nodes = addresses.split(",").map((url) => url.trim().replace(/\/+$/, ""));
    if (this.#nodes.some((url) => !/^https?:\/\/[^@]+$/.test(url))) {
      throw new TypeError("each address must be like https://HOST:PORT");
    }
    this.#current = randomInt(this.#nodes.length);
    if (!(maxConnections >= 1)) throw new TypeError("maxConnections must be at least 1");
    this.#turns = new Semaphore(maxConnections);
    const pool = { keepAlive: true, maxSockets: maxConnections, timeout: MAX_IDLE_MS };
    this.#agents = {
      http: new http.Agent(pool),
      https: new https.Agent({ ...pool, ca: caFile ? readFileSync(caFile) : undefined }),
    };
    if (user && !password && process.env.NARAD_PASS_FILE) {
      password = readPassword(process.env.NARAD_PASS_FILE);
    }
    if (user) this.#headers.Authorization = "Basic " + Buffer.from(`${user}:${password}`).toString("base64");
    this.#timeoutMs = timeoutMs;
    this.#retryForMs = retryForMs;
  }

  /**
   * Resolves to the job's ID once the job is on disk, or rejects with a ProduceError. Every attempt
   * has the same ID, so the job is delivered once however many are stored.
   * @param {string} topic
   * @param {string | Uint8Array} payload
   * @param {object} [options]
   * @param {string} [options.id] default: a random one
   * @param {string} [options.key]
   * @param {number} [options.delayMs] postpones the job
   * @param {Record<string, string>} [options.headers]
   * @returns {Promise<string>}
   */
  async produce(topic, payload, { id = randomUUID(), key, delayMs = 0, headers = {} } = {}) {
    if (typeof payload !== "string" && !(payload instanceof Uint8Array)) {
      throw new TypeError("the payload must be a string or bytes; use JSON.stringify for other values");
    }
    // A null would become the ID "null", and all such jobs would be duplicates of each other.
    if (typeof id !== "string") throw new TypeError("the id must be a string");
    const query = new URLSearchParams({ id });
    if (key != null) query.set("key", key);
    if (delayMs !== 0) query.set("delay", `${Math.ceil(delayMs)}ms`);
    const path = `/v1/topics/${encodeURIComponent(topic)}/produce?${query}`;
    const body = Buffer.from(payload); // a copy, in case the caller changes it between attempts
    const fields = { ...this.#headers };
    for (const [name, value] of Object.entries(headers)) {
      fields["X-Narad-Header-" + name] = Buffer.from(value).toString("latin1"); // sent as UTF-8
    }

    const deadline = performance.now() + this.#retryForMs;
    const failures = new Map(); // the last one of each node
    /** @type {string | undefined} */
    let code;
    let maybeStored = false;
    /** @param {string[]} reasons */
    const error = (...reasons) => new ProduceError(reasons.join("; "), id, code, maybeStored);
    for (let pauseMs = 100; ; pauseMs = Math.min(2 * pauseMs, 2000)) {
      if (!(await this.#turns.acquire(Math.max(deadline - performance.now(), this.#timeoutMs)))) {
        throw error("all of the producer's connections stayed busy", ...failures.values());
      }
      const first = this.#current;
      let untrusted = false, waitMs = pauseMs * (0.5 + Math.random() / 2);
      try {
        for (let turn = 0; turn < this.#nodes.length; turn++) {
          const node = (first + turn) % this.#nodes.length, url = new URL(this.#nodes[node] + path);
          let attempt;
          do {
            attempt = await this.#attempt(url, body, fields);
            maybeStored ||= Boolean(attempt.maybeStored);
          } while (attempt.wasIdle);
          if (attempt.failure === undefined) {
            this.#current = node;
            return id;
          }
          code = attempt.code ?? code;
          untrusted ||= Boolean(attempt.untrusted);
          waitMs = Math.max(waitMs, attempt.retryAfterMs || 0);
          failures.set(url.host, `${url.host}: ${attempt.failure}`);
          if (attempt.final) throw error(failures.get(url.host));
          if (performance.now() >= deadline) break;
        }
      } finally {
        this.#turns.release();
      }
      if (untrusted || performance.now() + waitMs >= deadline) { // no wait mends a certificate
        throw error(...failures.values());
      }
      await sleep(waitMs);
    }
  }

  /**
   * @param {URL} url
   * @param {Buffer} body
   * @param {Record<string, string>} headers
   * @returns {Promise<Attempt>}
   */
  #attempt(url, body, headers) {
    const secure = url.protocol === "https:", signal = AbortSignal.timeout(this.#timeoutMs);
    const agent = secure ? this.#agents.https : this.#agents.http;
    return new Promise((resolve) => {
      const request = (secure ? https : http).request(url, { method: "POST", headers, agent, signal });
      let connected = false; // a failure before that stores nothing
      request.on("socket", (socket) => {
        if (request.reusedSocket) connected = true;
        else socket.once(secure ? "secureConnect" : "connect", () => (connected = true));
      });
      /** @param {NodeJS.ErrnoException} error */
      const fail = (error) => resolve({
        failure: signal.aborted ? "timed out" : error.message || String(error.code),
        maybeStored: connected,
        wasIdle: request.reusedSocket && !signal.aborted,
        untrusted: Boolean(/** @type {any} */ (request.socket)?.authorizationError),
      });
      request.on("error", fail);
      request.on("response", (response) => text(response).then((reply) => {
        resolve(judge(response, reply));
        // A node refuses without waiting for the whole body, and the rest would never be read.
        if (!request.writableFinished) request.destroy();
      }, fail));
      request.end(body);
    });
  }
}

/**
 * @param {http.IncomingMessage} response
 * @param {string} body
 * @returns {Attempt}
 */
function judge({ statusCode: status = 0, statusMessage, headers }, body) {
  if (status === 202 && headers["x-narad-id"]) return {}; // a proxy's success does not count
  let reason = statusMessage;
  try {
    reason = JSON.parse(body).error ?? reason;
  } catch {
    // It is not from Narad.
  }
  const outcome = headers["x-narad-outcome"];
  return {
    failure: `${status} ${reason}`,
    code: headers["x-narad-error-code"]?.toString(),
    maybeStored: outcome ? outcome !== "no_effect" : status < 400 || status >= 500,
    final: status === 501 || (status < 500 && status !== 408 && status !== 429),
    retryAfterMs: 1000 * Number(headers["retry-after"]),
  };
}

/** Lets a limited number of callers go on at once, in the order of their arrival. */
class Semaphore {
  #free;
  /** @type {Set<() => void>} */
  #waiting = new Set();

  /** @param {number} size */
  constructor(size) {
    this.#free = size;
  }

  /**
   * @param {number} timeoutMs
   * @returns {Promise<boolean>} false if the time has passed, and there is nothing to release
   */
  async acquire(timeoutMs) {
    if (this.#free > 0) {
      this.#free--;
      return true;
    }
    return new Promise((resolve) => {
      const admit = () => {
        clearTimeout(timer);
        resolve(true);
      };
      const timer = setTimeout(() => {
        this.#waiting.delete(admit);
        resolve(false);
      }, Math.min(timeoutMs, 2 ** 31 - 1)); // a longer timer would fire at once
      this.#waiting.add(admit);
    });
  }

  release() {
    const [admit] = this.#waiting;
    if (this.#waiting.delete(admit)) admit();
    else this.#free++;
  }
}

/**
 * @param {string} path
 * @returns {string}
 */
function readPassword(path) {
  const text = new TextDecoder("utf-8", { fatal: true }).decode(readFileSync(path));
  const password = text.replace(/^[\r\n]+|[\r\n]+$/g, "");
  if (!password || password !== password.trim() || /[\r\n]/.test(password)) {
    throw new TypeError(`${path} must have only the password: one line, without space around it`);
  }
  return password;
}

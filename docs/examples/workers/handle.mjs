// Handles one job. Usage: narad work jobs -- node handle.mjs
import { json } from "node:stream/consumers";

try {
  const { n } = await json(process.stdin);
  if (n < 0) throw new Error("bad job");
  console.log(`job ${n} done in delivery ${process.env.NARAD_JOB_DELIVERY_COUNT}`);
} catch (error) {
  console.error(error.message); // the end of stderr becomes the job's error
  process.exitCode = error instanceof SyntaxError ? 65 : 1; // 65: no retry can help
}

// Sends one job. Usage: node produce.mjs NUMBER
const { NARAD_ADDR = "http://127.0.0.1:7942", NARAD_USER: user, NARAD_PASS: pass } = process.env;
const headers = { "Content-Type": "application/json" };
if (user) headers.Authorization = `Basic ${Buffer.from(`${user}:${pass}`).toString("base64")}`;
const response = await fetch(`${NARAD_ADDR.split(",")[0]}/v1/topics/jobs/produce`, {
  method: "POST",
  headers,
  body: JSON.stringify({ n: Number(process.argv[2]) }),
});
if (response.status !== 202) throw new Error(await response.text()); // 202: the job is on disk

// Uses SQS through the JavaScript SDK, which checks the sums of bodies, and through sqs-consumer.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { QueueDoesNotExist, SQS } from "@aws-sdk/client-sqs";
import { Consumer } from "sqs-consumer";

const sqs = new SQS({});
const create = (QueueName) => sqs.createQueue({ QueueName, Attributes: { VisibilityTimeout: "3600" } });

test("the SDK", async () => {
  const { QueueUrl } = await create("sdk");
  const MessageBody = "é\r\n\u{1f600}";
  const MessageAttributes = { Blob: { DataType: "Binary", BinaryValue: new Uint8Array([0, 255]) } };
  const sent = await sqs.sendMessage({ QueueUrl, MessageBody, MessageAttributes });
  const { Messages: [m] } = await sqs.receiveMessage({ QueueUrl, WaitTimeSeconds: 20, MessageAttributeNames: ["All"] });
  assert.deepEqual([m.MessageId, m.Body, m.MessageAttributes], [sent.MessageId, MessageBody, MessageAttributes]);
  await sqs.deleteMessage({ QueueUrl, ReceiptHandle: m.ReceiptHandle });
  assert.equal((await sqs.receiveMessage({ QueueUrl })).Messages, undefined);

  await sqs.deleteQueue({ QueueUrl });
  await assert.rejects(sqs.sendMessage({ QueueUrl, MessageBody }), QueueDoesNotExist);
});

test("sqs-consumer", async () => {
  const { QueueUrl } = await create("consumer");
  const bodies = ["fails", "slow", ..."01234567"];
  await sqs.sendMessageBatch({ QueueUrl, Entries: bodies.map((body) => ({ Id: body, MessageBody: body })) });

  const watched = new SQS({});
  watched.middlewareStack.add((next) => async (args) => {
    const result = await next(args);
    if (args.input.ReceiptHandle && args.input.VisibilityTimeout > 0) consumer.emit("heartbeat");
    return result;
  });

  const handled = [];
  const consumer = Consumer.create({
    sqs: watched,
    queueUrl: QueueUrl,
    batchSize: 10,
    visibilityTimeout: 3600,
    heartbeatInterval: 1,
    terminateVisibilityTimeout: true, // a failure is a nack
    messageSystemAttributeNames: ["ApproximateReceiveCount"],
    async handleMessage(m) {
      handled.push(m.Body);
      if (m.Body === "fails" && m.Attributes.ApproximateReceiveCount === "1") throw new Error("once");
      if (m.Body === "slow") await once(consumer, "heartbeat");
      return m;
    },
  });
  await new Promise((resolve, reject) => {
    let left = bodies.length;
    consumer.on("message_processed", () => --left === 0 && resolve());
    consumer.on("error", reject);
    consumer.start();
  }).finally(() => consumer.stop({ abort: true }));

  assert.deepEqual(handled.sort(), [...bodies, "fails"].sort());
  const { Attributes: counts } = await sqs.getQueueAttributes({ QueueUrl, AttributeNames: ["All"] });
  assert.deepEqual([counts.ApproximateNumberOfMessages, counts.ApproximateNumberOfMessagesNotVisible], ["0", "0"]);
});

"""Uses SQS through boto3, which finds the server and its key in the environment."""

import hashlib
import json
import secrets
import struct
import unittest
from unittest import mock

import boto3
from botocore.exceptions import ClientError

sqs = boto3.client("sqs")


def attribute_sum(attributes):
    def field(b):
        return struct.pack(">I", len(b)) + b

    md5 = hashlib.md5()
    for name, a in sorted(attributes.items()):
        md5.update(field(name.encode()) + field(a["DataType"].encode()))
        if "BinaryValue" in a:
            md5.update(b"\2" + field(a["BinaryValue"]))
        else:
            md5.update(b"\1" + field(a["StringValue"].encode()))
    return md5.hexdigest()


def receive(url, **options):
    """Waits for at least one message."""
    options = {"MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"], **options}
    for _ in range(6):
        if messages := sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20, **options).get("Messages"):
            return messages
    raise TimeoutError(f"no message in {url}")


def attributes_of(url):
    return sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]


def nack(url, message):
    sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"], VisibilityTimeout=0)


class Queues(unittest.TestCase):
    def create(self, suffix="", **attributes):
        name = self._testMethodName + suffix
        # No lease lapses by itself, however slow the machine is.
        return sqs.create_queue(QueueName=name, Attributes={"VisibilityTimeout": "3600", **attributes})["QueueUrl"]

    def assertEmpty(self, url):
        counts = [n for name, n in attributes_of(url).items() if name.startswith("Approximate")]
        self.assertEqual(counts, ["0"] * 3)

    def test_lifecycle(self):
        url = self.create()
        self.assertEqual(self.create(), url)
        self.assertRaises(sqs.exceptions.QueueNameExists, self.create, VisibilityTimeout="1")
        self.assertEqual(sqs.list_queues(QueueNamePrefix="test_life")["QueueUrls"], [url])

        sqs.set_queue_attributes(QueueUrl=url, Attributes={"MessageRetentionPeriod": "60"})
        got = attributes_of(url)
        self.assertEqual((got["MessageRetentionPeriod"], got["VisibilityTimeout"]), ("60", "3600"))
        sqs.tag_queue(QueueUrl=url, Tags={"a": "1", "B": ""})
        sqs.untag_queue(QueueUrl=url, TagKeys=["a"])
        self.assertEqual(sqs.list_queue_tags(QueueUrl=url)["Tags"], {"B": ""})

        sqs.send_message(QueueUrl=url, MessageBody="x", DelaySeconds=900)
        self.assertNotIn("Messages", sqs.receive_message(QueueUrl=url))
        sqs.purge_queue(QueueUrl=url)
        self.assertEmpty(url)
        sqs.delete_queue(QueueUrl=url)
        self.assertRaises(sqs.exceptions.QueueDoesNotExist, sqs.get_queue_url, QueueName="test_lifecycle")

    def test_attributes(self):
        url, body = self.create(), "é\r\n\U0001f600"
        attributes = {
            "name": {"DataType": "String.note", "StringValue": "two\nlines"},
            "Name": {"DataType": "Number", "StringValue": "17"},
            "blob": {"DataType": "Binary", "BinaryValue": bytes(range(256)) * 4000},
        }
        sent = sqs.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=attributes)
        self.assertEqual(sent["MD5OfMessageBody"], hashlib.md5(body.encode()).hexdigest())
        self.assertEqual(sent["MD5OfMessageAttributes"], attribute_sum(attributes))

        [m] = receive(url)
        self.assertEqual((m["MessageId"], m["Body"]), (sent["MessageId"], body))
        self.assertTrue(m["MessageAttributes"] == attributes)
        self.assertEqual(m["MD5OfMessageAttributes"], sent["MD5OfMessageAttributes"])
        self.assertIn("SenderId", m["Attributes"])
        nack(url, m)
        [m] = receive(url, MessageAttributeNames=["Name"])
        self.assertEqual(m["MessageAttributes"], {"Name": attributes["Name"]})
        self.assertEqual(m["Attributes"]["ApproximateReceiveCount"], "2")

    def test_batches(self):
        url = self.create()
        entries = [{"Id": f"e{i}", "MessageBody": str(i)} for i in range(10)]
        self.assertEqual(len(sqs.send_message_batch(QueueUrl=url, Entries=entries)["Successful"]), 10)
        with self.assertRaises(sqs.exceptions.BatchEntryIdsNotDistinct):
            sqs.send_message_batch(QueueUrl=url, Entries=entries[:1] * 2)

        messages = []
        while len(messages) < 10:
            messages += receive(url, MaxNumberOfMessages=10)
        self.assertEqual(sorted(m["Body"] for m in messages), list("0123456789"))
        handles = [{"Id": m["Body"], "ReceiptHandle": m["ReceiptHandle"]} for m in messages]
        self.assertEqual(len(sqs.delete_message_batch(QueueUrl=url, Entries=handles)["Successful"]), 10)
        self.assertEmpty(url)

    def test_late_delete(self):
        url = self.create()
        sqs.send_message(QueueUrl=url, MessageBody="x")
        [first] = receive(url, VisibilityTimeout=0)
        receive(url)
        for _ in range(2):
            sqs.delete_message(QueueUrl=url, ReceiptHandle=first["ReceiptHandle"])
        self.assertEmpty(url)
        with self.assertRaises(sqs.exceptions.ReceiptHandleIsInvalid):
            sqs.delete_message(QueueUrl=url, ReceiptHandle="garbage")

    def test_dead_letters(self):
        dead = self.create("-dead")
        policy = {"deadLetterTargetArn": attributes_of(dead)["QueueArn"], "maxReceiveCount": 2}
        url = self.create(RedrivePolicy=json.dumps(policy))
        self.assertEqual(sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"], [url])

        attributes = {"Why": {"DataType": "String", "StringValue": "poison"}}
        sent = sqs.send_message(QueueUrl=url, MessageBody="x", MessageAttributes=attributes)
        for _ in range(2):
            nack(url, receive(url)[0])
        [m] = receive(dead)
        self.assertEqual((m["MessageId"], m["MessageAttributes"]), (sent["MessageId"], attributes))
        self.assertEqual(m["Attributes"]["DeadLetterQueueSourceArn"], attributes_of(url)["QueueArn"])

    def test_fifo(self):
        self.assertRaisesRegex(ClientError, "must end with .fifo", self.create, FifoQueue="true")
        url = self.create(".fifo", FifoQueue="true", ContentBasedDeduplication="true")
        self.assertRaisesRegex(ClientError, "MissingParameter", sqs.send_message, QueueUrl=url, MessageBody="x")

        entries = [{"Id": body, "MessageBody": body, "MessageGroupId": body[0]} for body in ("a1", "b1", "a2")]
        sent = {e["Id"]: e for e in sqs.send_message_batch(QueueUrl=url, Entries=entries)["Successful"]}
        repeat = sqs.send_message(QueueUrl=url, MessageBody="a1", MessageGroupId="c")
        self.assertEqual(repeat["MessageId"], sent["a1"]["MessageId"])
        self.assertLess(int(sent["a1"]["SequenceNumber"]), int(sent["a2"]["SequenceNumber"]))

        [a1] = receive(url, ReceiveRequestAttemptId="first")
        self.assertEqual(a1["Attributes"]["MessageDeduplicationId"], hashlib.sha256(b"a1").hexdigest())
        [b1] = receive(url, MaxNumberOfMessages=10)
        nack(url, a1)
        run = receive(url, MaxNumberOfMessages=10)
        self.assertEqual([m["Body"] for m in (b1, *run)], ["b1", "a1", "a2"])
        with self.assertRaisesRegex(ClientError, "has expired"):
            sqs.delete_message(QueueUrl=url, ReceiptHandle=a1["ReceiptHandle"])
        for m in b1, *run:
            self.assertEqual(m["Attributes"]["SequenceNumber"], sent[m["Body"]]["SequenceNumber"])
            sqs.delete_message(QueueUrl=url, ReceiptHandle=m["ReceiptHandle"])
        self.assertEmpty(url)

    def test_fifo_dead_letters(self):
        dead = self.create("-dead.fifo", FifoQueue="true")
        arn = attributes_of(dead)["QueueArn"]
        policy = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
        self.assertRaisesRegex(ClientError, "same type", self.create, RedrivePolicy=policy)
        url = self.create(".fifo", FifoQueue="true", RedrivePolicy=policy)

        for body in "poison", "good":
            sqs.send_message(QueueUrl=url, MessageBody=body, MessageGroupId="g", MessageDeduplicationId=body)
        nack(url, receive(url)[0])
        [m] = receive(url)
        self.assertEqual(m["Body"], "good")
        sqs.delete_message(QueueUrl=url, ReceiptHandle=m["ReceiptHandle"])
        sqs.start_message_move_task(SourceArn=arn)
        [m] = receive(url)
        self.assertEqual((m["Body"], m["Attributes"]["MessageGroupId"]), ("poison", "g"))


class Signatures(unittest.TestCase):
    def test_wrong_keys(self):
        own = boto3.Session().get_credentials().access_key
        for key, code in (own, "SignatureDoesNotMatch"), ("A" * len(own), "InvalidClientTokenId"):
            other = boto3.client("sqs", aws_access_key_id=key, aws_secret_access_key="wrong")
            self.assertRaisesRegex(ClientError, code, other.list_queues)


class Retries(unittest.TestCase):
    """Needs AWS_NEW_RETRIES_2026, and the queue "full" with a size limit of 1 MiB."""

    def test_pauses_follow_the_hint(self):
        url = sqs.get_queue_url(QueueName="full")["QueueUrl"]
        with mock.patch("botocore.endpoint.time.sleep") as sleep:
            with self.assertRaisesRegex(ClientError, "ServiceUnavailable"):
                for _ in range(1000):
                    sleep.reset_mock()
                    sqs.send_message(QueueUrl=url, MessageBody=secrets.token_hex(100_000))
        pauses = [call.args[0] for call in sleep.call_args_list]
        self.assertEqual(len(pauses), 2, "those rules make three attempts")
        self.assertGreaterEqual(min(pauses), 1)


unittest.main()

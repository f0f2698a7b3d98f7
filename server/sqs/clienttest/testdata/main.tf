# The provider finds the server, the region and its key in the environment.
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws", version = "6.46.0" }
  }
}

provider "aws" {
  # These would call other AWS services.
  skip_credentials_validation = true
  skip_requesting_account_id  = true
  skip_metadata_api_check     = true
}

resource "aws_sqs_queue" "dead" {
  name                      = "tofu-dead"
  message_retention_seconds = 1209600
}

resource "aws_sqs_queue" "jobs" {
  name                       = "tofu-jobs"
  delay_seconds              = 5
  max_message_size           = 2048
  message_retention_seconds  = 600
  receive_wait_time_seconds  = 10
  visibility_timeout_seconds = 0
  redrive_policy             = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead.arn, maxReceiveCount = 4 })
  tags                       = { Team = "backend" }
}

resource "aws_sqs_queue" "dead_fifo" {
  name       = "tofu-dead.fifo"
  fifo_queue = true
}

resource "aws_sqs_queue" "accounts" {
  name                        = "tofu-accounts.fifo"
  fifo_queue                  = true
  content_based_deduplication = true
  deduplication_scope         = "messageGroup"
  fifo_throughput_limit       = "perMessageGroupId"
  redrive_policy              = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead_fifo.arn, maxReceiveCount = 4 })
}

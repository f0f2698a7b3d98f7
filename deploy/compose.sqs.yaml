# Adds the SQS API to compose.yaml, on the ports 9324, 9325 and 9326:
#
#   docker compose -f compose.yaml -f compose.sqs.yaml up -d
#
# New queues keep three copies of each message, or one with NARAD_SQS_REPLICAS=1 in the environment.
services:
  narad-0:
    environment: &environment
      NARAD_SQS_ADDR: ":9324"
      NARAD_SQS_REPLICAS: "${NARAD_SQS_REPLICAS:-3}"
    ports: ["127.0.0.1:9324:9324"]
  narad-1:
    environment: *environment
    ports: ["127.0.0.1:9325:9324"]
  narad-2:
    environment: *environment
    ports: ["127.0.0.1:9326:9324"]

# SPDX-License-Identifier: Apache-2.0
# A cluster of three brokers on one machine, for development; see docs/containers.md.
#
#     docker compose up -d --build
#     kcat -b 127.0.0.1:19092 -L
#     docker compose exec broker1 shmbusctl cluster status

name: shmbus

x-image: &image
  image: localhost/shmbus
  pull_policy: never

x-broker: &broker
  <<: *image
  restart: unless-stopped
  shm_size: 1g

# Kafka clients need no login. Port 9092 is for other containers, and 19092 for the host.
x-settings: &settings
  BUSD_LISTENERS: ":9092,:19092"
  BUSD_ALLOW_ANONYMOUS_REMOTE: "true"

x-joining: &joining
  <<: *broker
  command: [busd, --join, /tmp/token]
  depends_on:
    invite: {condition: service_completed_successfully}

services:
  broker1:
    <<: *broker
    build: {context: ., dockerfile: Containerfile}
    environment:
      <<: *settings
      BUSD_CLUSTER_LISTENER: broker1:9192
      BUSD_ADVERTISED_LISTENERS: broker1:9092,127.0.0.1:19092
    ports: ["127.0.0.1:19092:19092"]
    volumes: ["data1:/var/lib/shmbus", "socket1:/run/shmbus"]
    healthcheck: {test: [CMD, shmbusctl, status], interval: 5s}

  # Writes the token, once. Later, broker1 alone has no quorum, and could not issue another.
  # The volume is at /tmp, because the image's user cannot write to /etc/shmbus.
  invite:
    <<: *image
    command:
      - sh
      - -c
      - test -s /tmp/token || shmbusctl cluster invite --uses 2 >/tmp/token
    volumes: ["socket1:/run/shmbus", "token:/tmp"]
    depends_on:
      broker1: {condition: service_healthy}

  broker2:
    <<: *joining
    environment:
      <<: *settings
      BUSD_CLUSTER_LISTENER: broker2:9192
      BUSD_ADVERTISED_LISTENERS: broker2:9092,127.0.0.1:19093
    ports: ["127.0.0.1:19093:19092"]
    volumes: ["data2:/var/lib/shmbus", "socket2:/run/shmbus", "token:/tmp"]

  broker3:
    <<: *joining
    environment:
      <<: *settings
      BUSD_CLUSTER_LISTENER: broker3:9192
      BUSD_ADVERTISED_LISTENERS: broker3:9092,127.0.0.1:19094
    ports: ["127.0.0.1:19094:19092"]
    volumes: ["data3:/var/lib/shmbus", "socket3:/run/shmbus", "token:/tmp"]

volumes: {data1: {}, data2: {}, data3: {}, socket1: {}, socket2: {}, socket3: {}, token: {}}

# A trial cluster on one machine. Its nodes share power, disk and keys, so it keeps no promise.
#
#   gunzip --stdout holdfast_VERSION.image.tar.gz | docker load
#   docker compose run --rm init
#   docker compose up --detach
#
# Relay a message, and look at it as it arrives:
#
#   docker compose exec node1 holdfast route set example.org --to mailbox:2525
#   printf 'Subject: Hello\r\n\r\nIt works.\r\n' >hello.eml
#   curl smtp://localhost:2501 --mail-from you@example.net --mail-rcpt ann@example.org --upload-file hello.eml
#   docker compose logs mailbox
#
# The nodes take mail at localhost, ports 2501 to 2503. For a link to the panel at https://localhost:8443:
#
#   docker compose exec node1 holdfast panel invite you@example.org --superuser
#
# HOLDFAST_VERSION chooses another image than the last that was loaded. `docker images` lists them.
name: holdfast

x-node: &node
  image: localhost/holdfast:${HOLDFAST_VERSION:-latest}
  pull_policy: never
  restart: on-failure
  stop_grace_period: 40s

services:
  init:
    image: localhost/holdfast:${HOLDFAST_VERSION:-latest}
    pull_policy: never
    profiles: [init]
    volumes: [settings:/etc/holdfast]
    command:
      - init
      - /etc/holdfast
      - --smtp-port=2525
      - --panel=https://localhost:8443
      - --node=1=node1,power=A,network=1
      - --node=2=node2,power=B,network=2
      - --node=3=node3,power=C,network=3
  node1:
    <<: *node
    command: [run, --config=/etc/holdfast/node-1.toml]
    volumes: [settings:/etc/holdfast:ro, data1:/var/lib/holdfast]
    ports: ["127.0.0.1:2501:2525", "127.0.0.1:8443:8443"]
  node2:
    <<: *node
    command: [run, --config=/etc/holdfast/node-2.toml]
    volumes: [settings:/etc/holdfast:ro, data2:/var/lib/holdfast]
    ports: ["127.0.0.1:2502:2525"]
  node3:
    <<: *node
    command: [run, --config=/etc/holdfast/node-3.toml]
    volumes: [settings:/etc/holdfast:ro, data3:/var/lib/holdfast]
    ports: ["127.0.0.1:2503:2525"]
  mailbox:
    <<: *node
    command: [bench, sink, --listen=0.0.0.0:2525, --print]
    # As the first process, it would ignore SIGTERM.
    stop_signal: SIGKILL

volumes:
  settings:
  data1:
  data2:
  data3:

# A store of three members in Docker, for development and tests. It is open to every client of this machine.
#
#   docker compose up --detach && docker compose run --rm init  start it, and wait until it is ready
#   curl -X PUT http://127.0.0.1:7070/v1/kv/greeting -d hello   the members have the ports 7070, 7071 and 7072
#   docker compose exec node-1 /annulus status
#   docker compose down                                         stop it; --volumes also deletes its data
#
# Other services of this file reach it at node-1:7070, node-2:7070 and node-3:7070.
name: annulus

x-container: &container
  image: ${ANNULUS_IMAGE:-annulus/node:0.4.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: [no-new-privileges:true]

x-member: &member
  <<: *container
  restart: unless-stopped
  stop_grace_period: 30s

x-settings: &settings
  ANNULUS_DATA: /var/lib/annulus
  ANNULUS_CLIENT_LISTEN: 0.0.0.0:7070
  ANNULUS_ADMIN_LISTEN: 0.0.0.0:7170
  ANNULUS_PEER_LISTEN: 0.0.0.0:7270

services:
  node-1:
    <<: *member
    environment:
      <<: *settings
      ANNULUS_NAME: node-1
      ANNULUS_CLIENT_ADVERTISE: node-1:7070
      ANNULUS_ADMIN_ADVERTISE: node-1:7170
      ANNULUS_PEER_ADVERTISE: node-1:7270
    ports: ["127.0.0.1:7070:7070"]
    volumes: ["node-1:/var/lib/annulus"]

  node-2:
    <<: *member
    environment:
      <<: *settings
      ANNULUS_NAME: node-2
      ANNULUS_CLIENT_ADVERTISE: node-2:7070
      ANNULUS_ADMIN_ADVERTISE: node-2:7170
      ANNULUS_PEER_ADVERTISE: node-2:7270
    ports: ["127.0.0.1:7071:7070"]
    volumes: ["node-2:/var/lib/annulus"]

  node-3:
    <<: *member
    environment:
      <<: *settings
      ANNULUS_NAME: node-3
      ANNULUS_CLIENT_ADVERTISE: node-3:7070
      ANNULUS_ADMIN_ADVERTISE: node-3:7170
      ANNULUS_PEER_ADVERTISE: node-3:7270
    ports: ["127.0.0.1:7072:7070"]
    volumes: ["node-3:/var/lib/annulus"]

  # Creates the store at the first start, and exits when it is ready. Let your services depend on it, with the condition
  # service_completed_successfully.
  init:
    <<: *container
    command: [init, node-1, node-2, node-3, --open]
    depends_on: [node-1, node-2, node-3]

volumes:
  node-1:
  node-2:
  node-3:

# Three trackers and two agents for Docker Swarm, with the same two networks as compose.yaml (docs/operations/docker.md).
#
#   openssl rand -hex 32 | docker secret create skep-network-key -
#   docker node update --label-add skep.tracker-0=true NODE    # likewise for tracker-1, tracker-2, agent-0 and agent-1
#   SKEP_IMAGE=registry.example/skep:TAG docker stack deploy -c manifests/swarm.yaml skep
#
# Volumes are local to a node, so each service is pinned to the one node with its label. `endpoint_mode: dnsrr` bypasses Swarm's
# load balancer, which would replace every peer's address with its own. No ports are published.

# `docker stack deploy` of Docker 20.10 (Debian 12) requires a version.
version: "3.9"

x-skep: &skep
  image: ${SKEP_IMAGE:?set SKEP_IMAGE to an image that every node can pull}
  read_only: true
  cap_drop: [ALL]

x-tmp: &tmp { type: tmpfs, target: /tmp }

x-deploy: &deploy
  endpoint_mode: dnsrr
  # Two processes must never share a data directory.
  update_config: { order: stop-first }

x-tracker: &tracker
  <<: *skep
  environment:
    # `skep ctl` in the container reads this too.
    SKEP_NETWORK_KEY_FILE: /run/secrets/network.key
    # Printed announce URLs must have the name that the agents can resolve.
    SKEP_PUBLIC_URL: tracker
  secrets:
    - { source: network-key, target: network.key, uid: "10001", gid: "10001", mode: 0400 }

x-agent: &agent
  <<: *skep
  command: [agent, --tracker=udp://tracker:6969/announce, --dht=off, --lsd=off, --port-mapping=off]
  # Set as environment variables so that commands run in the container also see them.
  environment:
    SKEP_AGENT_DATA_DIR: /data/agent
    SKEP_AGENT_DOWNLOAD_DIR: /data/files
    SKEP_AGENT_WATCH_DIR: /data/watch
  networks: [peers]

services:
  tracker-0:
    <<: *tracker
    command: [tracker, --name=r0, --replica-host=replica-0, "--initial-members=r0=replica-0:5560,r1=replica-1:5560,r2=replica-2:5560"]
    networks: { replicas: { aliases: [replica-0] }, peers: { aliases: [tracker] } }
    volumes: ["tracker-0:/data", *tmp]
    deploy: { <<: *deploy, placement: { constraints: [node.labels.skep.tracker-0 == true] } }
  tracker-1:
    <<: *tracker
    command: [tracker, --name=r1, --replica-host=replica-1, "--initial-members=r0=replica-0:5560,r1=replica-1:5560,r2=replica-2:5560"]
    networks: { replicas: { aliases: [replica-1] }, peers: { aliases: [tracker] } }
    volumes: ["tracker-1:/data", *tmp]
    deploy: { <<: *deploy, placement: { constraints: [node.labels.skep.tracker-1 == true] } }
  tracker-2:
    <<: *tracker
    command: [tracker, --name=r2, --replica-host=replica-2, "--initial-members=r0=replica-0:5560,r1=replica-1:5560,r2=replica-2:5560"]
    networks: { replicas: { aliases: [replica-2] }, peers: { aliases: [tracker] } }
    volumes: ["tracker-2:/data", *tmp]
    deploy: { <<: *deploy, placement: { constraints: [node.labels.skep.tracker-2 == true] } }

  agent-0:
    <<: *agent
    volumes: ["agent-0:/data", *tmp]
    deploy: { <<: *deploy, placement: { constraints: [node.labels.skep.agent-0 == true] } }
  agent-1:
    <<: *agent
    volumes: ["agent-1:/data", *tmp]
    deploy: { <<: *deploy, placement: { constraints: [node.labels.skep.agent-1 == true] } }

networks:
  replicas: { driver: overlay, internal: true }
  peers: { driver: overlay, attachable: true }

secrets:
  network-key: { external: true, name: skep-network-key }

volumes: { tracker-0: {}, tracker-1: {}, tracker-2: {}, agent-0: {}, agent-1: {} }

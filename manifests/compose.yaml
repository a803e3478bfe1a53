# A local demo with three trackers and two agents: docker compose -f manifests/compose.yaml up --build
# The `replicas` network carries Raft traffic only. The `peers` network connects the agents to the trackers, which share the DNS
# name `tracker`. No ports are published, because Docker's NAT would replace every peer's address with that of the bridge
# (docs/operations/docker.md).
#
#   docker compose -f manifests/compose.yaml cp film.mkv agent-0:/data/files/
#   docker compose -f manifests/compose.yaml exec agent-0 node skep.ts agent publish /data/files/film.mkv    # prints a magnet link
#   docker compose -f manifests/compose.yaml exec agent-1 node skep.ts agent add 'magnet:?xt=...'
name: skep

x-skep: &skep
  image: ${SKEP_IMAGE:-localhost/skep:dev}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: [/tmp]

x-tracker: &tracker
  <<: *skep
  environment:
    # `skep ctl` in the container reads this too.
    SKEP_NETWORK_KEY_FILE: /key/network.key
    # Printed announce URLs must have the name that the agents can resolve.
    SKEP_PUBLIC_URL: tracker
  restart: unless-stopped
  depends_on:
    key: { condition: service_completed_successfully }

x-agent: &agent
  <<: *skep
  restart: unless-stopped
  command: [agent, --tracker=udp://tracker:6969/announce, --dht=off, --lsd=off, --port-mapping=off]
  # Set as environment variables so that commands run in the container also see them.
  environment:
    SKEP_AGENT_DATA_DIR: /data/agent
    SKEP_AGENT_DOWNLOAD_DIR: /data/files
    SKEP_AGENT_WATCH_DIR: /data/watch
  networks: [peers]

services:
  # Generates the replicas' shared network key on the first run.
  key:
    <<: *skep
    build: ..
    network_mode: none
    entrypoint:
      - node
      - -e
      - >-
        const file = '/data/network.key';
        if (!fs.existsSync(file)) fs.writeFileSync(file, crypto.randomBytes(32).toString('hex'), { mode: 0o600 })
    volumes: ["key:/data"]

  tracker-0:
    <<: *tracker
    command: [tracker, --name=r0, --replica-host=replica-0, "--initial-members=r0=replica-0:5560,r1=replica-1:5560,r2=replica-2:5560"]
    networks: { replicas: { aliases: [replica-0] }, peers: { aliases: [tracker] } }
    volumes: ["tracker-0:/data", "key:/key:ro"]
  tracker-1:
    <<: *tracker
    command: [tracker, --name=r1, --replica-host=replica-1, "--initial-members=r0=replica-0:5560,r1=replica-1:5560,r2=replica-2:5560"]
    networks: { replicas: { aliases: [replica-1] }, peers: { aliases: [tracker] } }
    volumes: ["tracker-1:/data", "key:/key:ro"]
  tracker-2:
    <<: *tracker
    command: [tracker, --name=r2, --replica-host=replica-2, "--initial-members=r0=replica-0:5560,r1=replica-1:5560,r2=replica-2:5560"]
    networks: { replicas: { aliases: [replica-2] }, peers: { aliases: [tracker] } }
    volumes: ["tracker-2:/data", "key:/key:ro"]

  agent-0:
    <<: *agent
    volumes: ["agent-0:/data"]
  agent-1:
    <<: *agent
    volumes: ["agent-1:/data"]

networks:
  replicas: { internal: true }
  peers: {}

volumes: { key: {}, tracker-0: {}, tracker-1: {}, tracker-2: {}, agent-0: {}, agent-1: {} }

// English messages of the demo's controls.

function subject(name: string, wasLeader: boolean): string {
  return wasLeader ? `The leader, ${name},` : `Replica ${name}`
}

export const demoEn = {
  title: 'Demo',
  lost: 'There is no connection to the demo. If you have stopped it, run it again and open its new link.',
  target: 'Replica for the fault',
  leader: 'Leader',
  theLeader: 'the leader',
  cause: { kill: 'Kill', partition: 'Partition', freeze: 'Freeze' },
  recover: {
    kill: (name: string) => `Start ${name}`,
    partition: (name: string) => `Reconnect ${name}`,
    freeze: (name: string) => `Resume ${name}`,
  },
  invitation:
    'Three replicas agree on every join before they respond. Kill the leader, and see what is lost.',
  happened: {
    kill: (name: string, wasLeader: boolean) => `${subject(name, wasLeader)} was killed.`,
    partition: (name: string, wasLeader: boolean) =>
      `${subject(name, wasLeader)} was cut off from the others.`,
    freeze: (name: string, wasLeader: boolean) => `${subject(name, wasLeader)} was frozen.`,
    exit: (name: string, wasLeader: boolean) => `${subject(name, wasLeader)} has exited.`,
  },
  waiting: 'Joins are waiting.',
  noQuorum: 'There is no quorum, so no join is acknowledged until a second replica works.',
  nothingLost: 'No acknowledged peer was lost.',
  peersLost: (count: string) => `Acknowledged peers that the leader does not list: ${count}.`,
  catchingUp: (name: string) => `Replica ${name} is catching up.`,
  caughtUp: (name: string, time: string, entries: number) =>
    `Replica ${name} caught up in ${time}, with ${entries} missed log ${entries === 1 ? 'entry' : 'entries'}.`,
  pause: 'Pause of joins',
  leaderAfter: 'Leader afterward',
  peersBefore: 'Acknowledged peers before',
  peersAfter: 'The same peers after',
  generated: (count: string) =>
    `${count} peers are generated, and appear as “Skep load generator”. The agents exchange a real file.`,
  multicast: 'The multicast sidecars respond.',
  noMulticast: 'Multicast does not work on this machine, so the sidecars are not used.',
}

// English messages of the demo's controls.

function subject(name: string, wasLeader: boolean): string {
  return wasLeader ? `The leader, ${name},` : `Replica ${name}`
}

export const demoEn = {
  title: 'Demo',
  lost: 'There is no connection to the demo. If you have stopped it, run it again and open its new link.',
  target: 'Target',
  leader: 'Leader',
  theLeader: 'the leader',
  cause: { kill: 'Kill', partition: 'Partition', freeze: 'Freeze' },
  recover: {
    kill: (name: string) => `Start ${name}`,
    partition: (name: string) => `Reconnect ${name}`,
    freeze: (name: string) => `Resume ${name}`,
  },
  nothingToRecover: 'Recover',
  moreFaults: 'More faults',
  invitation: 'Kill the leader, and see what is lost.',
  explanation: 'Three replicas agree on every peer that joins before they respond.',
  happened: {
    kill: (name: string, wasLeader: boolean) => `${subject(name, wasLeader)} was killed.`,
    partition: (name: string, wasLeader: boolean) =>
      `${subject(name, wasLeader)} was cut off from the others.`,
    freeze: (name: string, wasLeader: boolean) => `${subject(name, wasLeader)} was frozen.`,
    exit: (name: string, wasLeader: boolean) => `${subject(name, wasLeader)} has exited.`,
  },
  waiting: 'Joins are waiting.',
  counting: 'Joins work. Counting the peers.',
  noQuorum: 'There is no quorum.',
  needsSecondReplica: 'Joins wait for a second replica.',
  nothingLost: 'No acknowledged peer was lost.',
  peersLost: (count: string) => `Acknowledged peers lost: ${count}.`,
  catchingUp: (name: string) => `${name} is catching up.`,
  caughtUp: (name: string, time: string, entries: number) =>
    `${name} caught up in ${time}, with ${entries} missed log ${entries === 1 ? 'entry' : 'entries'}.`,
  figures: ['Pause of joins', 'Leader afterward', 'Acknowledged peers before', 'The same peers after'],
  shortFigures: ['Pause', 'Leader', 'Peers before', 'Peers after'],
  generated: (count: string) =>
    `${count} peers are generated, and appear as “Skep load generator”. The agents exchange a real file.`,
  multicast: 'The multicast sidecars respond.',
  noMulticast: 'The multicast sidecars have exited.',
}

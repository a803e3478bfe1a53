// English messages of the ring of shards.

export const ringEn = {
  title: 'Shards',
  drawing: 'The ring of slots, colored by shard. The table gives the same numbers.',
  slotCount: (n: string) => `${n} slots`,
  shard: 'Shard',
  leader: 'Leader',
  noLeader: 'No leader',
  slots: 'Slots',
  peers: 'Peers',
  load: 'Announces/s',
  phases: {
    STANDBY: 'standby',
    ACTIVE: 'active',
    DRAINING: 'draining',
    RETIRING: 'retiring',
    REMOVED: 'removed',
  },
  idle: 'No slots are moving.',
  moving: 'Slots are moving. The outer ring shows where they go.',
  paused: (reason: string) => `Rebalancing is paused: ${reason}`,
  move: (n: number, from: number, to: number) =>
    `From shard ${from} to shard ${to}: ${n === 1 ? '1 slot' : `${n} slots`} left`,
}

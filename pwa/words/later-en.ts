// Words in English that the first screen does not need: notifications (worker/sw.ts shows them, too), labels,
// and what is set seldom.

export const laterEn = {
  notices: {
    done: (name: string) => ({ title: 'Download complete', body: name }),
    failed: (name: string, problem: string) => ({
      title: 'A download needs you',
      body: `${name}: ${problem}`,
    }),
    dying: (name: string, minutes: number) => ({
      title: 'A swarm loses its last seed',
      body: `${name}: nobody has had all of it for ${minutes} minutes. Seed it again, or it is gone.`,
    }),
    test: () => ({ title: 'Skep', body: 'Notifications arrive on this device.' }),
  },
  notifications: 'Notifications',
  tellMe: 'Tell me on this device',
  byAgent: 'From your agent: a download is complete, or cannot go on.',
  byCluster: 'From your cluster: a swarm that you share has lost its last seed.',
  byPage: 'This browser has no push service here: you are told while Skep is open.',
  private: 'Only this device can read them; the push service of its browser sees that something came.',
  installFirst:
    'Notifications arrive once Skep is an app on this device. Its browser installs it: "Install", or "Add to home screen".',
  install: 'Install',
  needsTls: 'They need an address that begins with https://, or a browser on the same machine as the agent.',
  blocked: 'This device blocks notifications of Skep. Its settings can allow them again.',
  sendTest: 'Send a test',
  sent: 'Sent. It should arrive at once.',
  data: 'Data',
  saver: 'Save data',
  saverText: 'News come every five seconds instead of four times a second, without maps of pieces.',
  giving: 'Seeding',
  slowAfter: 'Go on slowly after giving enough',
  slowText:
    'Nothing stops: it stays there for others. Where yours is the only seed, it goes on at full speed.',
  fromRatio: 'From ratio',
  slowly: 'Each at most',
  slowed: 'It has given enough, and goes on slowly.',
  chooseLimit: 'Choose at least one limit.',
  lowerLimit: 'If your normal limit is lower, it still applies.',
  format: 'Format',
  formats: { v1: 'v1 (all clients)', hybrid: 'Hybrid (v1 and v2)', v2: 'v2 only' },
  formatText: 'Transmission 3, aria2 and rtorrent need v1.',
  withPasskeys: 'Include all tracker URLs',
  trackersLeftOut: (n: number) =>
    n === 1
      ? '1 tracker URL was left out or shortened because it can contain your passkey.'
      : `${n} tracker URLs were left out or shortened because they can contain your passkey.`,
  passkeysIncluded: 'Anyone who gets this link can use your passkey.',
  labels: 'Labels',
  newLabel: 'New label',
  addLabel: 'Add',
  removeLabel: (label: string) => `Remove label ${label}`,
  save: 'Save',
  comes: (share: string) => `It comes through your cluster, and is ready when all of it is here: ${share}`,
  tooLarge: (most: string) =>
    `Through a cluster, files of up to ${most} can be saved. Open the page at the agent's own address for this one.`,
  nothingHappened: 'Nothing has happened since the agent started.',
  webSeed: 'Web seed',
  failedFiles: (count: number) => (count === 1 ? '1 file failed' : `${count} files failed`),
  happened: {
    started: 'Started',
    paused: 'Paused',
    learnt: 'Metadata received',
    source: 'Cannot get the .torrent file of the magnet link:',
    complete: 'Complete',
    failed: 'Stopped:',
    moved: 'Moved to',
    conflict: 'Name conflict:',
    disk: 'The disk refuses:',
    ready: 'The disk is there again',
    wrong: 'A piece was wrong, and is fetched again',
    banned: 'A peer was banned:',
    answers: 'A tracker answers:',
    silent: 'A tracker fails:',
  },
  answered: (name: string) => `${name} answered`,
  spare: 'asked if those before it fail',
  asks: 'is asked now',
  next: (time: string) => `next in ${time}`,
}

export type LaterWords = typeof laterEn

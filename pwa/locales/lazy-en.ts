// English messages that the first screen does not need, such as notifications (also used by the service
// worker), labels and rare settings.

export const lazyEn = {
  notificationTexts: {
    done: (name: string) => ({ title: 'Download complete', body: name }),
    failed: (name: string, problem: string) => ({
      title: 'Torrent error',
      body: `${name}: ${problem}`,
    }),
    test: () => ({ title: 'Skep', body: 'Notifications work on this device.' }),
  },
  notifications: 'Notifications',
  enableNotifications: 'Enable notifications on this device',
  notificationSource: 'From your agent: when a download completes or fails.',
  pushUnavailable: 'Push is not available in this browser. Notifications appear only while Skep is open.',
  notificationsEncrypted: 'Notifications are encrypted for this device. The push service cannot read them.',
  installFirst:
    'To get notifications, install Skep as an app: choose "Install" or "Add to home screen" in the browser menu.',
  install: 'Install',
  needsTls: 'Notifications require HTTPS or localhost.',
  notificationsBlocked: 'Notifications are blocked. Allow them in the browser or device settings.',
  sendTest: 'Send a test notification',
  testSent: 'Test notification sent.',
  incomingConnections: 'Incoming connections',
  reachability: {
    reachable: 'Working. A peer has connected from the Internet.',
    mapped: 'The router forwards the port. No peer has connected from the Internet yet.',
    'public-address':
      'The agent has a public address, but no peer has connected yet. Check that its firewall allows the port.',
    searching: 'Asking the router to forward the port.',
    'mapping-failed':
      'Probably blocked. Turn on UPnP or NAT-PMP on the router, or forward the port to the agent (TCP and UDP).',
    'mapping-off':
      'No peer has connected from the Internet yet. Forward the port on the router or VPN (TCP and UDP), or start the agent with --port-mapping on.',
    'double-nat':
      'Probably blocked, because the router is behind another NAT. Forward the port there too, or ask your provider for a public address.',
    loopback: 'Blocked, because the agent listens only on loopback. Change --listen-host.',
    proxied: 'Blocked, because the agent uses a proxy. It can only connect to other peers.',
  },
  listenPort: (port: number) => `Listen port: ${port}`,
  forwardedPort: (port: number, protocol: string) => `External port: ${port} (${protocol})`,
  dataUsage: 'Data usage',
  dataSaver: 'Data saver',
  dataSaverText: 'Updates every five seconds instead of four times per second, and omits piece maps.',
  seeding: 'Seeding',
  slowSeeding: 'Limit upload speed after a share ratio',
  slowSeedingText:
    'Torrents keep seeding at the lower speed. The limit does not apply while you are the only seed.',
  shareRatio: 'Share ratio',
  slowSeedingLimit: 'Upload limit per torrent',
  slowed: 'Share ratio reached. Upload speed is limited.',
  chooseLimit: 'Choose at least one limit.',
  lowerLimit: 'If your normal limit is lower, it still applies.',
  format: 'Format',
  formats: { v1: 'v1 (all clients)', hybrid: 'Hybrid (v1 and v2)', v2: 'v2 only' },
  formatText: 'Transmission 3, aria2 and rtorrent need v1.',
  withPasskeys: 'Include all tracker URLs',
  trackersOmitted: (n: number) =>
    n === 1
      ? '1 tracker URL was left out or shortened because it can contain your passkey.'
      : `${n} tracker URLs were left out or shortened because they can contain your passkey.`,
  passkeysIncluded: 'Anyone who gets this link can use your passkey.',
  labels: 'Labels',
  newLabel: 'New label',
  addLabel: 'Add',
  removeLabel: (label: string) => `Remove label ${label}`,
  save: 'Save',
  relayProgress: (share: string) => `Downloading through the relay: ${share}`,
  tooLarge: (max: string) =>
    `The relay supports files of up to ${max}. Connect to the agent directly to save this file.`,
  removeAdopted: 'Include files that Skep did not download',
  filesKept: (n: number) => (n === 1 ? '1 file was left in place' : `${n} files were left in place`),
  keptReasons: {
    adopted: 'Not downloaded by Skep',
    modified: 'Changed by another program',
    shared: 'Used by another torrent',
    outside: 'Behind a link that leads out of the allowed folders',
    unreachable: 'The folder is missing',
    symlink: 'Behind a symbolic link',
    readonly: 'Its folder is read-only',
    duplicate: 'The destination already had the same file',
  },
  moreFiles: (n: number) => `and ${n} more`,
  savedAs: 'Saved as',
  noEvents: 'No events since the agent started.',
  webSeed: 'Web seed',
  failedFiles: (count: number) => (count === 1 ? '1 file failed' : `${count} files failed`),
  eventKinds: {
    started: 'Started',
    paused: 'Paused',
    metadata: 'Metadata received',
    queued: 'Queued',
    'goal-reached': 'Seeding goal reached',
    'hook-error': 'Hook failed:',
    'source-error': 'Cannot get the .torrent file of the magnet link:',
    complete: 'Completed',
    failed: 'Error:',
    moved: 'Moved to',
    conflict: 'Name conflict:',
    'disk-error': 'Disk error:',
    'disk-ready': 'Disk available again',
    'hash-failed': 'A piece failed the hash check and will be downloaded again',
    banned: 'Peer banned:',
    'tracker-working': 'Tracker working:',
    'tracker-error': 'Tracker error:',
  },
  responseFrom: (name: string) => `response from ${name}`,
  backupTracker: 'backup tracker',
  announcing: 'announcing',
  nextAnnounce: (time: string) => `next announce in ${time}`,
}

export type LazyMessages = typeof lazyEn

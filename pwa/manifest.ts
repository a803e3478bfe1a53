// The web app manifest: name, icons, and the protocols, files and shares that the app handles. Its URLs
// are relative, so that the app works below a path prefix. Without an `id`, the start URL identifies the app.

import type { ManifestOptions } from 'vite-plugin-pwa'

export const manifest: Partial<ManifestOptions> = {
  name: 'Skep',
  short_name: 'Skep',
  description: 'Manage Skep torrents and tracker clusters',
  start_url: './',
  display: 'standalone',
  background_color: '#15130f',
  theme_color: '#15130f',
  categories: ['utilities'],
  icons: [
    { src: 'icon.svg', sizes: 'any', type: 'image/svg+xml' },
    { src: 'icon-192.png', sizes: '192x192', type: 'image/png' },
    { src: 'icon-512.png', sizes: '512x512', type: 'image/png', purpose: 'any' },
    { src: 'icon-512.png', sizes: '512x512', type: 'image/png', purpose: 'maskable' },
  ],
  shortcuts: [{ name: 'Add a torrent', url: './#/add/', icons: [{ src: 'icon-192.png', sizes: '192x192' }] }],
  launch_handler: { client_mode: 'focus-existing' },
  protocol_handlers: [{ protocol: 'magnet', url: './?add=%s' }],
  file_handlers: [{ action: './', accept: { 'application/x-bittorrent': ['.torrent'] } }],
  share_target: {
    action: 'share',
    method: 'POST',
    enctype: 'multipart/form-data',
    params: {
      title: 'title',
      text: 'text',
      url: 'url',
      files: [{ name: 'torrents', accept: ['*/*'] }],
    },
  },
}

#!/usr/bin/env node
// Playwright starts this in place of Firefox. It starts the program in `SKEP_E2E_FIREFOX`, and relays its
// WebDriver BiDi connection. Playwright 1.65 and later cannot open a context without a command that Firefox
// 157 and older lack, so the relay acknowledges that command. Color schemes are therefore not emulated.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { createInterface } from 'node:readline'
import { WebSocket, WebSocketServer } from 'ws'

const MISSING_COMMAND = 'emulation.setMediaFeaturesOverride'
const READY_PREFIX = 'WebDriver BiDi listening on '

const firefox = spawn(process.env.SKEP_E2E_FIREFOX!, process.argv.slice(2), {
  stdio: ['ignore', 'inherit', 'pipe'],
})
firefox.on('exit', (code) => process.exit(code ?? 1))
for await (const line of createInterface({ input: firefox.stderr }))
  console.error(
    line.startsWith(READY_PREFIX) ? READY_PREFIX + (await relay(line.slice(READY_PREFIX.length))) : line,
  )

/** Connects to Firefox, and returns the URL for Playwright. */
async function relay(url: string): Promise<string> {
  const browser = new WebSocket(`${url}/session`)
  const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
  await Promise.all([once(browser, 'open'), once(server, 'listening')])
  server.once('connection', (playwright) => {
    browser.on('message', (data) => playwright.send(String(data)))
    playwright.on('message', (data) => {
      const { id, method } = JSON.parse(String(data)) as { id: number; method: string }
      if (method === MISSING_COMMAND) playwright.send(JSON.stringify({ type: 'success', id, result: {} }))
      else browser.send(String(data))
    })
  })
  return `ws://127.0.0.1:${(server.address() as AddressInfo).port}`
}

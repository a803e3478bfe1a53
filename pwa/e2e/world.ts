// Fixtures for the web UI's end-to-end tests: real agents, and Chromium emulating a phone or a desktop. An
// uncaught exception or console error fails the test.

import { randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { type Browser, type BrowserContext, chromium, type Page } from 'playwright-core'
import { chromium as installed } from '../../e2e/services/install.ts'
import { environment } from '../../testing/harness/environment.ts'
import { freePorts } from '../../testing/harness/ports.ts'
import { type Program, startProgram } from '../../testing/harness/processes.ts'
import { until } from '../../testing/harness/wait.ts'

const SKEP = resolve(import.meta.dirname, '../../skep.ts')
const READY_MS = 60_000

export const PHONE = { viewport: { width: 390, height: 844 }, isMobile: true, hasTouch: true } as const
export const DESKTOP = { viewport: { width: 1280, height: 800 } } as const

/** An agent process with DHT and LSD disabled, so that it knows only the peers that the test gives it. */
export class Agent {
  readonly folder: string
  readonly downloads: string
  readonly control: string
  readonly peers: number
  private readonly more: readonly string[]
  private program: Program | null = null

  /** `more` holds extra command-line options. */
  constructor(folder: string, control: number, peers: number, more: readonly string[]) {
    this.more = more
    this.folder = folder
    this.downloads = join(folder, 'downloads')
    this.control = `http://127.0.0.1:${control}`
    this.peers = peers
    mkdirSync(this.downloads, { recursive: true })
  }

  /** The web UI's URL, including the token. */
  get address(): string {
    return `${this.control}/#token=${readFileSync(join(this.folder, 'data/control-token'), 'utf8').trim()}`
  }

  async start(): Promise<void> {
    const port = new URL(this.control).port
    const pathFlags = ['--data-dir', join(this.folder, 'data'), '--download-dir', this.downloads]
    const ports = ['--control-port', port, '--listen-port', String(this.peers)]
    this.program = startProgram(
      [process.execPath, SKEP, 'agent', ...pathFlags, ...ports, '--dht', 'off', '--lsd', 'off', ...this.more],
      { log: join(this.folder, 'log'), env: environment() },
    )
    await until('the agent is ready', READY_MS, async () => {
      const response = await fetch(`${this.control}/readyz`).catch(() => undefined)
      return response?.ok === true ? true : undefined
    })
  }

  kill(): void {
    this.program?.kill('SIGKILL')
  }

  async stop(): Promise<void> {
    await this.program?.stop()
  }

  /** Runs `skep agent ARGS` against this agent and returns its output. */
  tell(...args: readonly string[]): Promise<string> {
    return runAgentCommand(join(this.folder, 'data'), args)
  }
}

/** Runs `skep agent ARGS` against the agent with the given data directory and returns its output. */
export async function runAgentCommand(dataDir: string, args: readonly string[]): Promise<string> {
  const { execFile } = await import('node:child_process')
  const { promisify } = await import('node:util')
  const command = [SKEP, 'agent', ...args, '--data-dir', dataDir]
  return (await promisify(execFile)(process.execPath, command, { env: environment() })).stdout.trim()
}

/** Publishes a random file. Returns a magnet link that includes this agent as a peer. */
export async function published(agent: Agent, name: string, bytes = 4 << 20): Promise<string> {
  writeFileSync(join(agent.downloads, name), randomBytes(bytes))
  const [magnet] = (await agent.tell('publish', join(agent.downloads, name)))
    .split('\n')
    .filter((line) => line.startsWith('magnet:'))
  return `${magnet}&x.pe=127.0.0.1:${agent.peers}`
}

export class World {
  readonly folder: string
  /** Cleanup functions. */
  readonly ends: (() => Promise<void>)[] = []
  private browser: Browser | null = null
  private readonly errors: string[] = []

  constructor(folder: string) {
    this.folder = folder
  }

  async agent(name: string, more: readonly string[] = []): Promise<Agent> {
    const [control, peers] = await freePorts(2)
    const agent = new Agent(join(this.folder, name), control!, peers!, more)
    this.ends.push(() => agent.stop())
    await agent.start()
    return agent
  }

  async context(kind: typeof PHONE | typeof DESKTOP, more: object = {}): Promise<BrowserContext> {
    this.browser ??= await chromium.launch({ executablePath: installed(), args: ['--disable-gpu'] })
    const context = await this.browser.newContext({ ...kind, ...more })
    context.setDefaultTimeout(30_000)
    context.on('weberror', (error) => this.errors.push(String(error.error())))
    context.on('console', (message) => {
      // The browser logs network errors regardless of how the app handles them.
      if (
        message.type() === 'error' &&
        !/WebSocket|ERR_CONNECTION|ERR_INTERNET_DISCONNECTED|status of (400|401|403|503|504)/.test(
          message.text(),
        )
      )
        this.errors.push(message.text())
    })
    return context
  }

  async page(
    agent: Pick<Agent, 'address'>,
    kind: typeof PHONE | typeof DESKTOP,
    more: object = {},
  ): Promise<Page> {
    const page = await (await this.context(kind, more)).newPage()
    await page.goto(agent.address)
    return page
  }

  /** Returns and clears the browser errors collected so far. */
  complaints(): string[] {
    return this.errors.splice(0)
  }

  async end(): Promise<void> {
    await this.browser?.close()
    await Promise.all(this.ends.map((end) => end()))
  }
}

export type Scenario = {
  readonly name: string
  /** Runs the scenario and returns a summary for the log. */
  readonly play: (world: World) => Promise<string>
}

// A group of client processes, each on its own host, that are stopped together.

import { mkdirSync } from 'node:fs'
import type { Host } from '@skep/testing/harness/network.ts'
import { type Program, startProgram } from '@skep/testing/harness/processes.ts'
import type { Client } from './programs.ts'

const FIRST_PORT = 7001

export class ClientGroup {
  private readonly programs: Program[] = []

  /**
   * Starts a client on a fresh port, so that it is not confused with an earlier peer that never sent
   * `stopped`.
   */
  start(client: Client, host: Host, torrent: string, folder: string, seeding: boolean): Program {
    const home = `${folder}-home-${this.programs.length}`
    mkdirSync(home, { recursive: true })
    const task = { host, torrent, content: folder, home, port: FIRST_PORT + this.programs.length, seeding }
    const env = { ...process.env, HOME: home, TERM: 'xterm' }
    const program = startProgram([...host.enter, ...client.command(task)], { log: `${home}.log`, env })
    this.programs.push(program)
    return program
  }

  stopAll(): Promise<unknown> {
    return Promise.all(this.programs.map((program) => program.stop()))
  }
}

// Checks manifests/compose.yaml and swarm.yaml: network membership, the host names that services use for each
// other, container privileges, and that every flag is accepted by its program.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { AGENT_OPTION_TABLE as AGENT } from '@skep/agent/startup/options.ts'
import { newCommand } from '@skep/runtime/command.ts'
import { addFlags, resolveConfig } from '@skep/runtime/options/flags.ts'
import type { OptionTable } from '@skep/runtime/options/options.ts'
import { parse } from 'yaml'
import { OPTION_TABLE as TRACKER } from '../../../tracker/config/table.ts'

type Service = {
  readonly command?: readonly string[]
  readonly environment?: NodeJS.ProcessEnv
  readonly networks?: readonly string[] | { readonly [name: string]: { readonly aliases: readonly string[] } }
  readonly volumes: readonly (string | object)[]
  readonly read_only?: boolean
  readonly cap_drop?: readonly string[]
}
type Compose = {
  readonly services: { readonly [name: string]: Service }
  readonly networks: { readonly [name: string]: { readonly internal?: boolean } }
}

function readCompose(file: string): Compose {
  return parse(readFileSync(new URL(`../../../manifests/${file}`, import.meta.url), 'utf8'), { merge: true })
}

const FILES = ['compose.yaml', 'swarm.yaml']

/** Returns the parsed configuration and network aliases of every service that runs `program`. */
async function servicesRunning<C>({ services }: Compose, program: string, table: OptionTable<C>) {
  const found = Object.entries(services).filter(([, { command }]) => command?.[0] === program)
  return await Promise.all(
    found.map(async ([name, { command = [], environment = {}, networks: on = [] }]) => {
      const parsed = addFlags(newCommand(program, ''), table)
      await parsed.parseAsync(command.slice(1), { from: 'user' })
      const names = Array.isArray(on) ? on.map((one) => [one, []] as const) : Object.entries(on)
      const aliases = Object.fromEntries(
        names.map(([network, one]) => [network, 'aliases' in one ? one.aliases : []]),
      )
      return { name, config: resolveConfig(parsed, table, environment).config, aliases }
    }),
  )
}

for (const file of FILES)
  test(`${file}: agents reach all trackers under one name, and replicas use an internal network without agents`, async () => {
    const compose = readCompose(file)
    const { services, networks } = compose
    const [trackers, agents] = [
      await servicesRunning(compose, 'tracker', TRACKER),
      await servicesRunning(compose, 'agent', AGENT),
    ]
    assert.deepEqual([trackers.length, agents.length], [3, 2])
    const [internalNetwork, peerNetwork] = Object.keys(networks) as [string, string]
    assert.deepEqual([Object.keys(networks).length, networks[internalNetwork]!.internal], [2, true])
    for (const { config, aliases } of agents) {
      assert.deepEqual(Object.keys(aliases), [peerNetwork])
      const { hostname, port } = new URL(config.trackers[0]!)
      for (const tracker of trackers) {
        assert.ok(tracker.aliases[peerNetwork]!.includes(hostname), `${tracker.name} is ${hostname}`)
        assert.deepEqual(tracker.config.publicUrls, [hostname])
        assert.equal(Number(port), tracker.config.udpPort)
      }
    }
    const members = trackers.map(({ config }) => `${config.name}=${config.replicaHost}:${config.replicaPort}`)
    for (const { name, config, aliases } of trackers) {
      assert.ok(services[name]!.environment?.SKEP_NETWORK_KEY_FILE, `skep ctl in ${name} needs a flag`)
      // Each replica listens on, and is dialed by, a name that resolves only on the internal network.
      assert.deepEqual(aliases[internalNetwork], [config.replicaHost], name)
      assert.ok(
        !aliases[peerNetwork]!.includes(config.replicaHost) && !(config.replicaHost in services),
        name,
      )
      const known = config.initialMembers.map((member) => `${member.name}=${member.address}`)
      assert.deepEqual(known, members, name)
    }
  })

for (const file of FILES)
  test(`${file}: every container is read-only, drops all capabilities and has its own data volume`, () => {
    const { services } = readCompose(file)
    const volumes = new Set<unknown>()
    for (const [name, service] of Object.entries(services)) {
      assert.deepEqual([service.read_only, service.cap_drop], [true, ['ALL']], name)
      assert.ok(!('privileged' in service || 'user' in service || 'ports' in service), name)
      const own = service.volumes.find((volume) => String(volume).endsWith(':/data'))
      assert.ok(own !== undefined && !volumes.has(own), name)
      volumes.add(own)
    }
  })

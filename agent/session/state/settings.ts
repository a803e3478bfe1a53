// The run-time settings and the categories, stored in settings.json. The file holds only the settings that
// were changed at run time, so the startup options keep applying to all others.

import { join, resolve } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import type { Logger } from '@skep/runtime/log.ts'
import type { Category, Settings } from '@skep/wire/agent/control.ts'
import { categoryNameSchema, settingsFields } from '@skep/wire/agent/control-fields.ts'
import * as v from 'valibot'
import { readFileIfExists } from '../../storage/fs/state-files.ts'
import type { AllowedPaths } from './allowed-paths.ts'
import { CommandError } from './command-error.ts'
import { writeStateFile } from './state-store.ts'

const MAX_CATEGORIES = 1000

/** The settings whose startup option applies again when that option is changed. */
const OPTION_SETTINGS = ['listenPort', 'downloadDir', 'incompleteDir', 'dht', 'encryption'] as const

type StartupOptions = Pick<Settings, (typeof OPTION_SETTINGS)[number]> & {
  readonly dataDir: string
  readonly maxDown: number | null
  readonly maxUp: number | null
}

/** A settings update. Undefined fields stay unchanged. */
export type SettingsUpdate = { readonly [K in keyof Settings]?: Settings[K] | undefined }

const SettingsFile = v.object({
  format: v.optional(v.literal(1)),
  ...v.partial(v.object(settingsFields)).entries,
  categories: v.optional(v.array(v.object({ name: categoryNameSchema, folder: v.nullable(v.string()) })), []),
  /** The values of the startup options when the file was written. */
  options: v.optional(v.record(v.string(), v.unknown()), {}),
})

function defaultSettings(options: StartupOptions): Settings {
  return {
    down: options.maxDown,
    up: options.maxUp,
    alternative: { down: null, up: null, on: false, schedule: null },
    seedingGoal: { ratio: null, seedingSeconds: null, idleSeconds: null, action: 'stop', up: 50 * 1024 },
    queue: { maxDownloads: null, maxSeeds: null, stalledAfterSeconds: 120 },
    listenPort: options.listenPort,
    downloadDir: resolve(options.downloadDir),
    incompleteDir: options.incompleteDir === null ? null : resolve(options.incompleteDir),
    dht: options.dht,
    encryption: options.encryption,
  }
}

export class SettingsStore {
  settings: Settings
  /** Sorted by name. The array is replaced only when a category changes. */
  categories: readonly Category[] = []
  private readonly path: string
  private readonly defaults: Settings
  private overrides: Partial<Settings> = {}
  private readonly oneAtATime = limitConcurrency(1)

  private constructor(options: StartupOptions) {
    this.path = join(options.dataDir, 'settings.json')
    this.settings = this.defaults = defaultSettings(options)
  }

  /** Rejects with a `UsageError` if the file is invalid. */
  static async load(
    options: StartupOptions,
    allowedPaths: AllowedPaths,
    log: Logger,
  ): Promise<SettingsStore> {
    const store = new SettingsStore(options)
    const text = await readFileIfExists(store.path)
    if (text === null) return store
    const read = v.safeParse(v.pipe(v.string(), v.parseJson(), SettingsFile), String(text))
    if (!read.success)
      throw new UsageError(`cannot read ${store.path}: ${read.issues[0].message}; fix it or delete it`)
    const { format, categories, options: earlierOptions, ...overrides } = read.output
    if (format === undefined) {
      // A file without `format` has these directories with their symbolic links resolved.
      for (const category of categories) category.folder &&= allowedPaths.asGiven(category.folder, [])
      overrides.downloadDir &&= allowedPaths.asGiven(overrides.downloadDir, [])
      overrides.incompleteDir &&= allowedPaths.asGiven(overrides.incompleteDir, [])
    }
    const saved = OPTION_SETTINGS.filter((name) => name in overrides)
    const outdated = saved.filter((name) => earlierOptions[name] !== store.defaults[name])
    for (const name of outdated) delete overrides[name]
    for (const name of saved)
      if (name in overrides && overrides[name] !== store.defaults[name])
        log.info(
          { [name]: overrides[name] },
          'a run-time setting overrides its option; see skep agent settings',
        )
    store.categories = categories
    store.apply(overrides)
    if (outdated.length > 0) await store.save().catch(({ message }: Error) => log.warn(message))
    return store
  }

  /** Applies the update at once, and resolves when it is on disk. */
  async update(changed: SettingsUpdate): Promise<void> {
    this.apply(changed)
    await this.save()
  }

  private apply(changed: SettingsUpdate): void {
    const entries = Object.entries(changed).filter(([, value]) => value !== undefined)
    this.overrides = { ...this.overrides, ...Object.fromEntries(entries) }
    this.settings = { ...this.defaults, ...this.overrides }
  }

  findCategory(name: string | null): Category | undefined {
    return this.categories.find((category) => category.name === name)
  }

  /** Creates a category without a folder, unless it exists. */
  async ensureCategory(name: string): Promise<void> {
    if (this.findCategory(name) === undefined) await this.saveCategory({ name, folder: null })
  }

  async saveCategory(category: Category): Promise<void> {
    const others = this.categories.filter(({ name }) => name !== category.name)
    if (others.length >= MAX_CATEGORIES)
      throw new CommandError(
        'busy',
        `the limit of ${MAX_CATEGORIES} categories is reached; remove some first`,
      )
    this.categories = [...others, category].sort((a, b) => (a.name < b.name ? -1 : 1))
    await this.save()
  }

  async removeCategory(name: string): Promise<void> {
    this.categories = this.categories.filter((category) => category.name !== name)
    await this.save()
  }

  private save(): Promise<void> {
    const options = Object.fromEntries(OPTION_SETTINGS.map((name) => [name, this.defaults[name]]))
    return this.oneAtATime(() =>
      writeStateFile(
        this.path,
        JSON.stringify({ format: 1, ...this.overrides, categories: this.categories, options }),
      ),
    )
  }
}

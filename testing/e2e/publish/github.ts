// A substitute for the part of GitHub's API that `gh release` uses, because GitHub cannot run locally.

import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { createServer, type IncomingMessage } from 'node:http'
import { basename, join } from 'node:path'
import { buffer } from 'node:stream/consumers'

type Release = {
  id: number
  tag_name: string
  draft: boolean
  prerelease: boolean
  make_latest?: 'true' | 'false'
  body: string
  assets: { name: string; state: string }[]
}

/** Holds the releases of one repository. `gh` uses it if GH_CONFIG_DIR is `folder`. */
export class GitHub {
  readonly folder: string
  /** The name of a file whose upload fails. */
  refusedFile: string | undefined
  private readonly releases: Release[] = []

  constructor(folder: string) {
    this.folder = folder
  }

  releaseOf(tag: string): Release | undefined {
    return this.releases.find(({ tag_name }) => tag_name === tag)
  }

  /** Returns the folder with a release's files. */
  downloadsOf(tag: string): string {
    return join(this.folder, tag)
  }

  async listen(): Promise<void> {
    const socket = join(this.folder, 'api.sock')
    mkdirSync(this.folder)
    writeFileSync(join(this.folder, 'config.yml'), `version: "1"\nhttp_unix_socket: ${socket}\n`)
    const server = createServer(async (request, response) => {
      // After one upload has failed, `gh` aborts the others.
      const body = await buffer(request).catch(() => undefined)
      const result = body && this.respond(request, body)
      response.writeHead(result === undefined ? 404 : 200, { 'content-type': 'application/json' })
      response.end(JSON.stringify(result ?? { message: 'Not Found' }))
    })
    await once(server.listen(socket).unref(), 'listening')
  }

  private respond({ method, url, headers }: IncomingMessage, body: Buffer): object | undefined {
    const { href, pathname, searchParams } = new URL(url!, `https://${headers.host}`)
    if (pathname.endsWith('/graphql')) {
      const { query, variables } = JSON.parse(body.toString())
      if (!query.includes('release(')) return { data: { repository: { ref: { id: 'tag' } } } }
      const found = this.releaseOf(variables.tagName)
      return {
        data: { repository: { release: found ? { databaseId: found.id, isDraft: found.draft } : null } },
      }
    }
    if (pathname.includes('/releases/tags/')) {
      const found = this.releaseOf(basename(pathname))
      // The REST API does not find a draft by its tag.
      return found?.draft ? undefined : found
    }
    if (method === 'POST' && pathname.endsWith('/releases')) {
      const id = this.releases.length + 1
      const links = { url: `${href}/${id}`, upload_url: `${href}/${id}/assets` }
      const created: Release = { id, ...links, assets: [], ...JSON.parse(body.toString()) }
      this.releases.push(created)
      mkdirSync(this.downloadsOf(created.tag_name))
      return created
    }
    const release = this.releases.find(({ id }) => `${pathname}/`.includes(`/releases/${id}/`))
    if (release === undefined) return undefined
    if (pathname.endsWith('/assets')) {
      const asset = { name: searchParams.get('name')!, state: 'uploaded' }
      if (asset.name === this.refusedFile) return undefined
      writeFileSync(join(this.downloadsOf(release.tag_name), asset.name), body)
      release.assets.push(asset)
      return asset
    }
    return method === 'PATCH' ? Object.assign(release, JSON.parse(body.toString())) : release
  }
}

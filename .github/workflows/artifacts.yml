# Builds the artifacts of a release and starts them on each platform. ci.yml calls this workflow. It uses no
# cache, because release.yml publishes what it builds.
name: Artifacts

on:
  workflow_call:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    env:
      OCI_REGISTRY: ghcr.io
      NPM_PACKAGE: ${{ vars.NPM_PACKAGE || 'skep' }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      - run: npm ci --ignore-scripts
      - run: node tools/release/version.ts --from-tag
      - run: npm run release -- --publishable
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: dist
          path: dist
          overwrite: true
          # A failed release can be continued for as long as its artifacts exist.
          retention-days: ${{ github.ref_type == 'tag' && 30 || 1 }}

  smoke:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    # A platform on which Skep has never run reports its result, but does not block a release.
    continue-on-error: ${{ matrix.os != 'ubuntu-24.04' }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
        with:
          node-version: 26
          package-manager-cache: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: dist
          path: dist
      - run: node tools/release/version.ts --from-tag
      - run: node testing/e2e/release/smoke-all.ts dist
        # Shorter than the job's limit, which would cancel the job instead of failing it.
        timeout-minutes: 10

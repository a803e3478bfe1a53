# Builds the artifacts of a release and tests them. The CI and release workflows call this one.
name: Artifacts

on:
  workflow_call:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: npm ci --no-fund --no-audit
      - run: npm run release
      - name: Install and start each artifact
        run: sudo --set-home env "PATH=$PATH" CI=true npm run e2e -- release --dist dist
      - uses: actions/upload-artifact@v5
        with:
          name: dist
          path: dist
          compression-level: 0
          retention-days: 7

  smoke:
    needs: build
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 15
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/download-artifact@v6
        with:
          name: dist
          path: dist
      - run: npm install --global ./dist/skep-*.tgz
      - run: node testing/e2e/release/smoke.ts node "$(npm root --global)/skep/skep.js"

  dockerfile:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: docker build --build-arg "REVISION=$GITHUB_SHA" --tag localhost/skep:dev .
      - name: Start the image
        env:
          SKEP_DATA_DIR: /data
        run: >-
          node testing/e2e/release/smoke.ts docker run --rm --network host --read-only --volume skep-data:/data
          --env SKEP_AGENT_PORT_MAPPING --env SKEP_AGENT_DHT --env SKEP_AGENT_DOWNLOAD_DIR=/data/files
          localhost/skep:dev

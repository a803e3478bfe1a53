#!/bin/sh
# Builds raft.wasm.zst from this folder. The build is reproducible, and a test compares it with the committed file.
# Usage: build.sh [output.wasm]  (default: builds ../raft.wasm and compresses it to ../raft.wasm.zst)
set -eu
cd "$(dirname "$0")"
out="${1:-../raft.wasm}"
# Use exactly the Go version in go.mod, even if a newer one is installed.
GOTOOLCHAIN="go$(sed -n 's/^go //p' go.mod)" GOOS=wasip1 GOARCH=wasm GOFLAGS=-mod=readonly \
  go build -buildmode=c-shared -buildvcs=false -trimpath -ldflags="-s -w -buildid=" -o "$out" .
if [ $# -eq 0 ]; then
  node -e 'const fs = require("node:fs"), z = require("node:zlib"), b = fs.readFileSync("../raft.wasm")
    const params = { [z.constants.ZSTD_c_compressionLevel]: 19, [z.constants.ZSTD_c_windowLog]: 21 }
    fs.writeFileSync("../raft.wasm.zst", z.zstdCompressSync(b, { params }))'
  rm ../raft.wasm
  ls -l ../raft.wasm.zst
fi

#!/usr/bin/env bash
# bsdtar 3.8.9 with -S drops the zeros at the end of a file if it reads a streamed ZIP from a pipe. It exits with 0.
#
# Expected: -S changes only how a file is stored. It does so if bsdtar reads the same archive from a file.
# Seen (2027-01-01, also with 3.6.2): a file of 1,000,004 bytes is extracted with 4,096. Python's zipfile writes the archive.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
MAMBA_ROOT_PREFIX="$dir/root" micromamba create --yes --quiet --prefix "$dir/tools" --channel conda-forge \
  libarchive=3.8.9 >/dev/null 2>&1 || { echo "cannot run: libarchive cannot be installed"; exit 77; }
python3 -c '
import sys, zipfile
with zipfile.ZipFile(sys.stdout.buffer, "w", zipfile.ZIP_DEFLATED) as archive:
    archive.writestr("disk.img", b"boot" + bytes(1_000_000))' | cat >all.zip
mkdir file pipe
tools/bin/bsdtar -xSf all.zip -C file
cat all.zip | tools/bin/bsdtar -xSf - -C pipe
wc -c file/disk.img pipe/disk.img
[ "$(wc -c <file/disk.img)" = 1000004 ]
if cmp -s file/disk.img pipe/disk.img; then echo "changed: both files are complete"; exit 1; fi
echo "reproduced"

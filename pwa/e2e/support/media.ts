// Encodes real media files with ffmpeg.

import { execFileSync } from 'node:child_process'
import { installPrograms } from '@skep/testing/harness/install.ts'

/** Writes a test pattern with a tone. The extension of `path` selects the container. */
export function encodeFilm(path: string, videoCodec = 'libx264', audioCodec = 'aac', seconds = 20): void {
  installPrograms('ffmpeg')
  const inputs = '-f lavfi -i testsrc=size=160x90:rate=5 -f lavfi -i sine=sample_rate=48000'
  const output = `-t ${seconds} -pix_fmt yuv420p -c:v ${videoCodec} -c:a ${audioCodec} -strict experimental`
  execFileSync('ffmpeg', [...`${inputs} ${output}`.split(' '), path], { stdio: 'pipe' })
}

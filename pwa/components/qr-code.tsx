// A QR code, dark on light in both themes. The encoder loads on first use.

import { useEffect, useState } from 'preact/hooks'

/** `name` is the accessible label. */
export function QrCode({ text, name }: { text: string; name: string }) {
  const [code, setCode] = useState({ size: 1, path: '' })
  useEffect(() => {
    void import('uqr').then(({ encode }) => {
      const { data, size } = encode(text, { border: 2 })
      const dark = data.flatMap((row, y) => row.map((each, x) => (each ? `M${x} ${y}h1v1h-1z` : '')))
      setCode({ size, path: dark.join('') })
    })
  }, [text])
  return (
    <svg class="qr-code" viewBox={`0 0 ${code.size} ${code.size}`} role="img" aria-label={name}>
      <path d={code.path} />
    </svg>
  )
}

// A checkbox with a clickable label.

type Props = { readonly name: string; readonly on: boolean; readonly onChange: (on: boolean) => void }

export function Switch({ name, on, onChange }: Props) {
  return (
    <label class="switch">
      <input type="checkbox" checked={on} onChange={({ currentTarget }) => onChange(currentTarget.checked)} />
      {name}
    </label>
  )
}

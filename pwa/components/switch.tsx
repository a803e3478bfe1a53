// A checkbox with a clickable label.

type Props = { readonly name: string; readonly on: boolean; readonly turn: (on: boolean) => void }

export const Switch = ({ name, on, turn }: Props) => (
  <label class="switch">
    <input type="checkbox" checked={on} onChange={({ currentTarget }) => turn(currentTarget.checked)} />
    {name}
  </label>
)

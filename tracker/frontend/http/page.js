// The start page's own code, as browsers run it: copies announce URLs, and lists swarms for whoever has a
// token, by the typed service. Refuses: to keep the token longer than the tab, to send it anywhere but in a
// header, and to make markup of what strangers wrote.
;(() => {
  const KEPT = 'skep-token'
  const PAGE_SIZE = 50
  const REFRESH_MS = 10_000
  const TYPING_MS = 250
  const byId = (id) => document.getElementById(id)
  const made = (tag, text = '', more = {}) =>
    Object.assign(document.createElement(tag), { textContent: text }, more)
  const whole = (n) => Number(n).toLocaleString('en')

  for (const url of document.querySelectorAll('.url code')) {
    const button = made('button', 'Copy', { type: 'button' })
    button.setAttribute('aria-label', `Copy ${url.textContent}`)
    button.addEventListener('click', () => {
      // The clipboard's own interface is there for pages by TLS only.
      getSelection().selectAllChildren(url)
      button.textContent = document.execCommand('copy') ? 'Copied' : 'Selected'
      setTimeout(() => (button.textContent = 'Copy'), 2000)
    })
    url.after(button)
    // On a narrow screen the line breaks here, not within the port.
    url.replaceChildren(url.textContent.replace(/\/announce$/, ''), made('wbr'), '/announce')
  }

  const [section, key, wrong, list] = ['swarms', 'key', 'wrong', 'list'].map(byId)
  const [filter, order, said, rows, before, next] = ['filter', 'order', 'said', 'rows', 'before', 'next'].map(
    byId,
  )
  /** Tokens of the pages up to the one that is shown, and of the next one. */
  let pages = ['']
  let nextPage = ''
  let asked = 0

  const bytes = (n) => {
    const power = Math.min(5, Math.floor(Math.log2(Math.max(1, n)) / 10))
    return `${power === 0 ? n : (n / 1024 ** power).toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`
  }
  const hex = (base64) =>
    Array.from(atob(base64), (c) => c.charCodeAt(0).toString(16).padStart(2, '0')).join('')

  function cell(name, text) {
    const td = made('td', text, { className: name })
    td.setAttribute('role', 'cell')
    return td
  }

  function rowOf({ infoHash, seeders, leechers, completed, publication }) {
    const tr = made('tr')
    tr.setAttribute('role', 'row')
    const th = made('th', '', { scope: 'row' })
    th.setAttribute('role', 'rowheader')
    th.append(
      made('bdi', publication?.name ?? 'Not published', { className: publication ? '' : 'soft' }),
      made('code', hex(infoHash)),
    )
    tr.append(
      th,
      cell('size', publication ? bytes(Number(publication.sizeBytes)) : ''),
      cell('seeders', whole(seeders)),
      cell('leechers', whole(leechers)),
      cell('completed', whole(completed)),
    )
    return tr
  }

  async function ask(body) {
    const answer = await fetch('/skep.tracker.v1.Tracker/ListSwarms', {
      method: 'POST',
      headers: {
        'content-type': 'application/json',
        authorization: `Bearer ${sessionStorage.getItem(KEPT)}`,
      },
      body: JSON.stringify(body),
    })
    const told = await answer.json()
    if (answer.ok) return told
    throw Object.assign(new Error(told.message), { code: told.code })
  }

  /** `quiet`: nobody asked for it; a screen reader is not told, and what is selected stays. */
  async function show(quiet = false) {
    const number = ++asked
    const [by, reverse] = order.value.split(' ')
    try {
      const told = await ask({
        pageSize: PAGE_SIZE,
        pageToken: pages.at(-1),
        filter: filter.value.trim(),
        order: by,
        reverse: reverse !== undefined,
      })
      if (number !== asked) return
      nextPage = told.nextPageToken
      rows.replaceChildren(...told.swarms.map(rowOf))
      const first = (pages.length - 1) * PAGE_SIZE
      const shown =
        told.swarms.length === 0 ? '' : `${whole(first + 1)} to ${whole(first + told.swarms.length)} of `
      const text = `${shown}${whole(told.totalCount)} ${told.totalCount === 1 ? 'swarm' : 'swarms'}`
      if (!quiet || said.textContent !== text) said.textContent = text
      before.disabled = pages.length === 1
      next.disabled = nextPage === ''
      opened(true)
    } catch (error) {
      if (number !== asked) return
      if (error.code === 'unauthenticated') {
        forget()
        wrong.textContent = 'This tracker does not take that token.'
      } else (list.hidden ? wrong : said).textContent = `No list now: ${error.message}`
    }
  }

  function opened(isOpen) {
    const focused = key.contains(document.activeElement)
    key.hidden = isOpen
    list.hidden = !isOpen
    wrong.textContent = ''
    if (isOpen && focused) filter.focus()
  }

  function forget() {
    sessionStorage.removeItem(KEPT)
    asked++
    rows.replaceChildren()
    opened(false)
  }

  function anew() {
    pages = ['']
    show()
  }

  key.addEventListener('submit', (event) => {
    event.preventDefault()
    sessionStorage.setItem(KEPT, byId('token').value.trim())
    byId('token').value = ''
    anew()
  })
  let typing
  filter.addEventListener('input', () => {
    clearTimeout(typing)
    typing = setTimeout(anew, TYPING_MS)
  })
  order.addEventListener('change', anew)
  /** To the top of the page that comes: the buttons are below it, and may have nothing more to do there. */
  function turn() {
    said.focus()
    show()
  }
  before.addEventListener('click', () => {
    pages.pop()
    turn()
  })
  next.addEventListener('click', () => {
    pages.push(nextPage)
    turn()
  })
  byId('forget').addEventListener('click', () => {
    forget()
    byId('token').focus()
  })
  setInterval(() => {
    const selects = !getSelection().isCollapsed
    if (!list.hidden && !document.hidden && !selects) show(true)
  }, REFRESH_MS)

  section.hidden = false
  if (sessionStorage.getItem(KEPT) !== null) anew()
})()

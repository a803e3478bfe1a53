// Browser script of the start page. It adds copy buttons to the announce URLs and lists swarms through the
// Connect API. The token stays in session storage and is sent only in the Authorization header. Torrent names
// are untrusted, so they are inserted as text and never as markup.
;(() => {
  const TOKEN_KEY = 'skep-token'
  const PAGE_SIZE = 50
  const REFRESH_MS = 10_000
  const DEBOUNCE_MS = 250
  const byId = (id) => document.getElementById(id)
  const element = (tag, text = '', more = {}) =>
    Object.assign(document.createElement(tag), { textContent: text }, more)
  const formatCount = (n) => Number(n).toLocaleString('en')

  for (const url of document.querySelectorAll('.url code')) {
    const button = element('button', 'Copy', { type: 'button' })
    button.setAttribute('aria-label', `Copy ${url.textContent}`)
    button.addEventListener('click', () => {
      // navigator.clipboard is available only over HTTPS.
      getSelection().selectAllChildren(url)
      button.textContent = document.execCommand('copy') ? 'Copied' : 'Selected'
      setTimeout(() => (button.textContent = 'Copy'), 2000)
    })
    url.after(button)
    // On a narrow screen, break the line before the path and not inside the port number.
    url.replaceChildren(url.textContent.replace(/\/announce$/, ''), element('wbr'), '/announce')
  }

  const [section, key, errorLine, list] = ['swarms', 'key', 'error', 'list'].map(byId)
  const [filter, order, statusLine, rows, previous, next] = [
    'filter',
    'order',
    'status',
    'rows',
    'previous',
    'next',
  ].map(byId)
  /** Page tokens of all result pages up to the current one. */
  let pages = ['']
  let nextPage = ''
  let latestRequest = 0

  const bytes = (n) => {
    const power = Math.min(5, Math.floor(Math.log2(Math.max(1, n)) / 10))
    return `${power === 0 ? n : (n / 1024 ** power).toFixed(1)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`
  }
  const hex = (base64) =>
    Array.from(atob(base64), (c) => c.charCodeAt(0).toString(16).padStart(2, '0')).join('')

  function cell(name, text) {
    const td = element('td', text, { className: name })
    td.setAttribute('role', 'cell')
    return td
  }

  function rowOf({ infoHash, seeders, leechers, completed, publication }) {
    const tr = element('tr')
    tr.setAttribute('role', 'row')
    const th = element('th', '', { scope: 'row' })
    th.setAttribute('role', 'rowheader')
    th.append(
      element('bdi', publication?.name ?? 'Not published', { className: publication ? '' : 'soft' }),
      element('code', hex(infoHash)),
    )
    tr.append(
      th,
      cell('size', publication ? bytes(Number(publication.sizeBytes)) : ''),
      cell('seeders', formatCount(seeders)),
      cell('leechers', formatCount(leechers)),
      cell('completed', formatCount(completed)),
    )
    return tr
  }

  async function listSwarms(body) {
    const response = await fetch('/skep.tracker.v1.Tracker/ListSwarms', {
      method: 'POST',
      headers: {
        'content-type': 'application/json',
        authorization: `Bearer ${sessionStorage.getItem(TOKEN_KEY)}`,
      },
      body: JSON.stringify(body),
    })
    const result = await response.json()
    if (response.ok) return result
    throw Object.assign(new Error(result.message), { code: result.code })
  }

  /** Loads the current result page. With `quiet`, an unchanged status is not announced to screen readers. */
  async function show(quiet = false) {
    const number = ++latestRequest
    const [by, reverse] = order.value.split(' ')
    try {
      const result = await listSwarms({
        pageSize: PAGE_SIZE,
        pageToken: pages.at(-1),
        filter: filter.value.trim(),
        order: by,
        reverse: reverse !== undefined,
      })
      if (number !== latestRequest) return
      nextPage = result.nextPageToken
      rows.replaceChildren(...result.swarms.map(rowOf))
      const first = (pages.length - 1) * PAGE_SIZE
      const shown =
        result.swarms.length === 0
          ? ''
          : `${formatCount(first + 1)} to ${formatCount(first + result.swarms.length)} of `
      const text = `${shown}${formatCount(result.totalCount)} ${result.totalCount === 1 ? 'swarm' : 'swarms'}`
      if (!quiet || statusLine.textContent !== text) statusLine.textContent = text
      previous.disabled = pages.length === 1
      next.disabled = nextPage === ''
      setListVisible(true)
    } catch (error) {
      if (number !== latestRequest) return
      if (error.code === 'unauthenticated') {
        forget()
        errorLine.textContent = 'Invalid token.'
      } else (list.hidden ? errorLine : statusLine).textContent = `Cannot list swarms: ${error.message}`
    }
  }

  function setListVisible(isOpen) {
    const focused = key.contains(document.activeElement)
    key.hidden = isOpen
    list.hidden = !isOpen
    errorLine.textContent = ''
    if (isOpen && focused) filter.focus()
  }

  function forget() {
    sessionStorage.removeItem(TOKEN_KEY)
    latestRequest++
    rows.replaceChildren()
    setListVisible(false)
  }

  function showFirstPage() {
    pages = ['']
    show()
  }

  key.addEventListener('submit', (event) => {
    event.preventDefault()
    sessionStorage.setItem(TOKEN_KEY, byId('token').value.trim())
    byId('token').value = ''
    showFirstPage()
  })
  let debounce
  filter.addEventListener('input', () => {
    clearTimeout(debounce)
    debounce = setTimeout(showFirstPage, DEBOUNCE_MS)
  })
  order.addEventListener('change', showFirstPage)
  /** Loads another result page. Focus moves to its top, because the clicked button may become disabled. */
  function changePage() {
    statusLine.focus()
    show()
  }
  previous.addEventListener('click', () => {
    pages.pop()
    changePage()
  })
  next.addEventListener('click', () => {
    pages.push(nextPage)
    changePage()
  })
  byId('forget').addEventListener('click', () => {
    forget()
    byId('token').focus()
  })
  setInterval(() => {
    const hasSelection = !getSelection().isCollapsed
    if (!list.hidden && !document.hidden && !hasSelection) show(true)
  }, REFRESH_MS)

  section.hidden = false
  if (sessionStorage.getItem(TOKEN_KEY) !== null) showFirstPage()
})()

// The read-only key browser. Its state is in the URL fragment, so links and the Back button work.
// It does not poll: it reads keys when the user acts, when the user's permissions change, and after a failure.
const pageSize = 50, maxRequestsPerPage = 5, maxConditions = 4
const maxTextBytes = 64 << 10, maxHexBytes = 4 << 10, maxSiblingsBytes = 8 << 20

// A key may hold any bytes, so it is kept as a byte string: one character from 0 to 255 per byte.
const toBytes = byteString => Uint8Array.from(byteString, c => c.charCodeAt(0))
const encodeUTF8 = text => Array.from(new TextEncoder().encode(text), b => String.fromCharCode(b)).join('')
const hex = (n, digits = 2) => n.toString(16).padStart(digits, '0')
const percentEncode = byteString => byteString.replace(/[^\w.:-]/g, c => `%${hex(c.charCodeAt(0))}`)
const percentDecode = text => encodeUTF8(text).replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)))

// decodeUTF8 returns null for invalid UTF-8. Truncated data may end inside a character.
function decodeUTF8(data, truncated) {
  try {
    return new TextDecoder('utf-8', {fatal: true, ignoreBOM: true}).decode(data, {stream: truncated})
  } catch {
    return null
  }
}
const byteText = (byteString, show = userText) => show(decodeUTF8(toBytes(byteString), false) ?? byteString.replace(/[^ -~]/g, c => `\\x${hex(c.charCodeAt(0))}`))
const exactKey = entry => entry.key_base64 ? atob(entry.key_base64) : encodeUTF8(entry.key || '')
const formatTTL = seconds => seconds ? formatDuration(seconds) : 'none'

// With hash, the link lists only the keys with that hash, such as those of a hash tag.
function keysLink({prefix, where = [], hash, after, key}) {
  const params = [['prefix', prefix], ...where.map(w => ['where', w]), ['hash', hash], ['after', after], ['key', key && percentEncode(key)]].filter(([, value]) => value)
  return `#keys?${new URLSearchParams(params)}`
}

function parseKeysLink() {
  const params = new URLSearchParams(location.hash.replace(/^[^?]*/, ''))
  return {prefix: params.get('prefix') || '', where: params.getAll('where'), hash: params.get('hash') || '', after: params.get('after') || '', key: percentDecode(params.get('key') || '')}
}

// fetchKeyPage collects one page of keys. A response may be empty although more keys follow.
async function fetchKeyPage({prefix, where, hash, after}) {
  const reserved = where.find(w => /^(prefix|limit|after|values|count)(=|$)/.test(w))
  if (reserved) throw new HTTPError(400, `The page cannot send the condition ${reserved}, because the HTTP API reserves that name. Use unkai find.`)
  const fetchKeys = limit => {
    const cursor = hash ? `${after || hash}-${hash}` : after
    const params = [`prefix=${prefix}`, `limit=${limit}`, cursor && `after=${cursor}`, ...where].filter(Boolean)
    return fetchJSON(`/v1/keys?${params.map(p => encodeURIComponent(p).replace('%3D', '=')).join('&')}`)
  }
  const keys = []
  for (let i = 0; i < maxRequestsPerPage && (i === 0 || after); i++) {
    // A full response has a cursor even if no key follows. So a full page looks for one more key, and leaves it to the next page.
    const isFull = keys.length >= pageSize, page = await fetchKeys(isFull ? 1 : pageSize - keys.length)
    if (isFull && page.keys.length) break
    keys.push(...page.keys.map(k => ({...k, key: exactKey(k)})))
    after = page.after
  }
  return {keys: keys.sort((a, b) => a.key < b.key ? -1 : 1), after}
}

// previousCursors maps the link of each visited page to the cursor of the page before it.
const previousCursors = new Map()

function keyListPanel(state, page) {
  const link = after => keysLink({...state, after, key: ''}), previous = previousCursors.get(link(state.after))
  if (page.after) previousCursors.set(link(page.after), state.after)
  return [
    state.hash && element('p.quiet', null, 'Only the keys of one hash tag are listed.'),
    page.keys.length > 0 && table(['Key', '#Size', '#TTL'], page.keys.map(k =>
      [element('a', {href: keysLink({...state, key: k.key}), ...k.key === state.key && {'aria-current': 'true'}}, byteText(k.key)), bytes(k.size), formatTTL(k.max_age)]), false),
    element('div.pages', null,
      quiet(page.keys.length ? `${pluralize(page.keys.length, 'key')}${state.after || page.after ? ' on this page. Only each page is sorted.' : ''}` : page.after ? 'No match so far. The next page continues the search.' : state.after ? 'No more keys.' : 'No keys match.'),
      state.after && element('a', {href: link('')}, 'First page'), previous !== undefined && element('a', {href: link(previous)}, 'Previous page'), page.after && element('a', {href: link(page.after)}, 'Next page')),
  ]
}

// readAtMost returns the first bytes of a response, and cancels the rest of the download.
async function readAtMost(response, limit) {
  const reader = response.body.getReader(), chunks = []
  let length = 0
  while (length <= limit) {
    const {done, value} = await reader.read()
    if (done) break
    chunks.push(value)
    length += value.length
  }
  await reader.cancel()
  return {data: new Uint8Array(await new Blob(chunks).slice(0, limit).arrayBuffer()), truncated: length > limit}
}

function hexDump(data) {
  const width = innerWidth < 700 ? 8 : 16, lines = []
  for (let i = 0; i < data.length; i += width) {
    const row = [...data.subarray(i, i + width)]
    lines.push(`${hex(i, 4)}  ${row.map(b => hex(b)).join(' ').padEnd(3 * width)} ${row.map(b => b >= 32 && b < 127 ? String.fromCharCode(b) : '.').join('')}`)
  }
  return lines.join('\n')
}

// redisTypes describes the values with reserved flags. docs/reference/FORMATS.md has their encoding.
const redisTypes = {
  0x52485331: {name: 'hash', headings: ['Field', 'Value']},
  0x524c5331: {name: 'list', headings: ['Member']},
  0x52535331: {name: 'set', headings: ['Member']},
  0x525a5331: {name: 'sorted set', headings: ['Member', '#Score']},
}
const maxMembers = 1000

// decodeMembers returns a table row for each complete member, and whether they cover all of data.
function decodeMembers(data, headings) {
  const rows = []
  let at = 0
  const readScore = () => {
    at += 8
    return at <= data.length && String(new DataView(data.buffer, data.byteOffset).getFloat64(at - 8))
  }
  const readText = () => {
    let length = 0
    for (let factor = 1, byte = 128; byte >= 128; factor *= 128) {
      byte = data[at++]
      length += (byte & 127) * factor
    }
    at += length
    return byteText(Array.from(data.subarray(at - length, at), b => String.fromCharCode(b)).join(''), userLines) || quiet('empty')
  }
  while (at < data.length && rows.length < maxMembers) {
    const row = headings.map(heading => heading === '#Score' ? readScore() : readText())
    if (at <= data.length) rows.push(row)
  }
  return {rows, complete: at === data.length}
}

// valuePanel shows a Redis hash or collection as a table. It shows another value as text,
// or as a hex dump if it is binary. size is null if unknown.
function valuePanel({data, truncated, size, flags, ttl}) {
  const summary = `Size: ${size === null ? 'unknown' : bytes(size)} · TTL: ${formatTTL(ttl)}`
  const type = redisTypes[flags]
  const members = type && decodeMembers(data, type.headings)
  if (members?.rows.length) {
    return [
      element('p', null, `${summary} · Redis ${type.name}`),
      table(type.headings, members.rows, false),
      (truncated || !members.complete) && note(`Showing the first ${pluralize(members.rows.length, 'row')}. Use unkai get for the whole value.`),
    ]
  }
  const text = decodeUTF8(data, truncated), binary = text === null || /[\0-\x08\x0e-\x1f]/.test(text), shown = binary ? data.subarray(0, maxHexBytes) : data
  return [
    element('p', null, `${summary} · Flags: ${flags}${binary ? ' · binary' : ''}`),
    !data.length ? note('The value is empty.') : binary ? element('pre.hex', {tabindex: 0}, hexDump(shown)) : element('pre', {tabindex: 0}, escapeWithinLines(text)),
    (truncated || shown.length < data.length) && note(`Showing the first ${bytes(shown.length)}. Use unkai get for the whole value.`),
  ]
}

async function siblingsPanel(response) {
  const {data, truncated} = await readAtMost(response, maxSiblingsBytes)
  if (truncated) return element('p.thin', null, 'This key has siblings (conflicting values) that are too large to show. Use unkai get.')
  const {values} = JSON.parse(new TextDecoder().decode(data))
  return [element('p.thin', null, `This key has ${values.length} siblings (conflicting values).`), values.map((v, i) => {
    const value = atob(v.value || '')
    return [element('h2', null, `Sibling ${i + 1}`), valuePanel({data: toBytes(value.slice(0, maxTextBytes)), truncated: value.length > maxTextBytes, size: value.length, flags: v.flags, ttl: v.max_age})]
  })]
}

// A browser would resolve the keys "." and ".." as path segments, unless the slash is encoded.
const requestKey = key => request(`/v1/keys${/^\.\.?$/.test(key) ? '%2F' : '/'}${percentEncode(key)}`)

async function fetchValuePanel(key) {
  const r = await requestKey(key), header = name => r.headers.get(name)
  const details = [note(`CAS: ${(header('Unkai-Version') || 'unknown').replaceAll('"', '')}`), header('Unkai-Terms') && element('p.quiet', null, 'Index terms: ', byteText(header('Unkai-Terms')))]
  if (r.status === 300) return [await siblingsPanel(r), details]
  const {data, truncated} = await readAtMost(r, maxTextBytes)
  const size = !truncated ? data.length : header('Content-Length') && !header('Content-Encoding') ? Number(header('Content-Length')) : null
  return [valuePanel({data, truncated, size, flags: header('Unkai-Flags'), ttl: Number(header('Unkai-Max-Age'))}), details]
}

function fillSearchForm({prefix, where}) {
  $('prefix').value = prefix
  $('conditions').replaceChildren(...[...where, ''].slice(0, Math.max(maxConditions, where.length)).map((value, i) =>
    element('label', null, i ? 'And (optional)' : 'Index condition (optional)', element('input', {value, placeholder: i ? 'age>=18' : 'user=joe', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false'}))))
}

// listing is the page of keys on display. Opening one of its keys does not fetch it again.
let listing = null, keysGeneration = 0

const describeAccess = () => loginError ? 'logged out' : permissionsDigest

// showKeys shows the keys and the value of the current link. A reload leaves the form and the scroll position alone.
async function showKeys(isReload = false) {
  const state = parseKeysLink(), link = keysLink({...state, key: ''}), generation = ++keysGeneration
  const renderIfCurrent = (id, ...content) => generation === keysGeneration && render(id, content), loading = () => element('p.quiet', null, 'Loading …')
  const isNewLink = listing?.link !== link
  if (isNewLink) {
    fillSearchForm(state)
    render('key-list', loading())
  }
  if (isNewLink || isReload) listing = {link, page: fetchKeyPage(state), access: describeAccess()}
  const shown = listing, showError = error => {
    const isLasting = [400, 401, 403, 404].includes(error.code)
    if (!isLasting) shown.failedAt = Date.now()
    return errorPanel(error)
  }
  listing.page.then(page => keyListPanel(state, page), showError).then(panel => renderIfCurrent('key-list', panel))
  $('value').hidden = !state.key
  if (!state.key) return render('value')
  const title = () => [element('h2', null, 'Value'), element('p.name', null, byteText(state.key))]
  if (!isReload) render('value', title(), loading())
  renderIfCurrent('value', title(), await fetchValuePanel(state.key).catch(showError))
  if (!isReload && generation === keysGeneration) $('value').scrollIntoView({block: 'nearest'})
}

// refreshKeys reloads the keys if the user's permissions have changed, or if a failure may have ended.
function refreshKeys(hasNodeChanged) {
  if (!listing) return showKeys()
  const isRetryDue = listing.failedAt && (hasNodeChanged || Date.now() - listing.failedAt >= retryInterval)
  if (isRetryDue || listing.access !== describeAccess()) showKeys(true)
}

// refreshIndexHints lists the fields that a condition can use.
async function refreshIndexHints() {
  const indexes = (await poll('/v1/indexes', 60000, permissionsDigest)).data?.indexes || []
  render('index-hints', indexes.length > 0 && note('Indexed fields: ', indexes.map((x, i) => [i > 0 && ', ', userText(x.field), ' in ', prefixLink(x.prefix)])))
}

function submitSearch(withKey) {
  const prefix = $('prefix').value, where = [...$('conditions').querySelectorAll('input')].map(input => input.value.trim()).filter(Boolean)
  if (withKey && !prefix) return $('prefix').focus()
  const link = keysLink(withKey ? {prefix, key: encodeUTF8(prefix)} : {prefix, where})
  listing = null
  previousCursors.clear()
  if (link === location.hash) showKeys()
  else location.hash = link
}

$('get-key').addEventListener('click', () => submitSearch(true))
$('search').addEventListener('submit', event => {
  event.preventDefault()
  submitSearch(false)
})

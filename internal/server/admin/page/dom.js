// DOM construction and text formats. The server concatenates all scripts, with this one first.
'use strict'
const $ = id => document.getElementById(id)

// element creates a DOM element from 'tag.class'. String children become text, never markup.
function element(tag, attributes, ...children) {
  const [name, ...classes] = tag.split('.')
  const e = ['svg', 'line', 'text', 'polyline'].includes(name) ? document.createElementNS('http://www.w3.org/2000/svg', name) : document.createElement(name)
  if (classes.length) e.setAttribute('class', classes.join(' '))
  for (const [k, v] of Object.entries(attributes || {})) k === 'width' ? e.style.width = v : e.setAttribute(k, v)
  const verbatim = ['pre', 'option', 'text'].includes(name)
  e.append(...children.flat(9).filter(Boolean).flatMap(c => typeof c === 'string' && !verbatim ? protectAddresses(c) : c))
  return e
}

// protectAddresses keeps each HOST:PORT of a text on one line. A long one may wrap after a dot.
function protectAddresses(text) {
  return text.split(/((?:\[[\w:.%]{2,60}\]|[\w.-]{1,253}):\d{4,5}\b)/).map((part, i) => {
    if (i % 2 === 0) return part
    const span = document.createElement('span'), long = part.length > 24
    span.className = long ? 'address long' : 'address'
    span.append(...long ? part.match(/[^.]*\.|[^.]+/g).flatMap(label => [label, document.createElement('wbr')]) : [part])
    return span
  }).filter(Boolean)
}

// render updates only the DOM nodes that differ, which preserves the selection, the focus and open details.
// The nodes are matched by position, so a choice and the details with a data-id are restored by their identity.
function render(id, ...children) {
  const root = $(id), choice = root.value, open = [...root.querySelectorAll('details[data-id][open]')].map(e => e.dataset.id)
  patchChildren(root, element('div', null, ...children))
  for (const e of root.querySelectorAll('details[data-id]')) e.open = open.includes(e.dataset.id)
  if (root.options && root.value !== choice) root.selectedIndex = Math.max(0, [...root.options].findIndex(o => o.value === choice))
}
function patchChildren(old, next) {
  const to = [...next.childNodes]
  while (old.childNodes.length > to.length) old.lastChild.remove()
  to.forEach((b, i) => {
    const a = old.childNodes[i]
    if (!a) return old.append(b)
    if (a.nodeName !== b.nodeName) return a.replaceWith(b)
    if (a.nodeType === Node.TEXT_NODE) return a.data !== b.data && (a.data = b.data)
    for (const k of a.getAttributeNames()) if (k !== 'style' && k !== 'open' && !b.hasAttribute(k)) a.removeAttribute(k)
    for (const k of b.getAttributeNames()) if (k !== 'style' && a.getAttribute(k) !== b.getAttribute(k)) a.setAttribute(k, b.getAttribute(k))
    if (a.style.width !== b.style.width) a.style.width = b.style.width
    patchChildren(a, b)
  })
}

const number = n => n.toLocaleString('en', {maximumFractionDigits: n < 10 ? 1 : 0})
const formatCompact = n => n >= 1e6 ? `${number(n / 1e6)} M` : n >= 1e4 ? `${number(n / 1e3)} k` : number(n)
// escapeInvisible escapes control and bidi characters. It keeps a joiner that follows a visible character outside
// ASCII, because Persian and Indic words and emoji need it.
const escapeInvisible = text => text.replace(/(?<![^\0-\x7f\p{C}])[\u200c\u200d]|[^\P{C}\u200c\u200d]/gu,
  c => ({'\n': '\\n', '\r': '\\r', '\t': '\\t'})[c] || `\\u{${c.codePointAt(0).toString(16)}}`)
const escapeWithinLines = text => text.replaceAll('\r\n', '\n').replace(/[^\t\n]+/g, escapeInvisible)
const pluralize = (n, thing) => `${number(n)} ${thing}${n === 1 ? '' : 's'}`
const formatPercent = x => `${Math.floor(100 * x)} %`
const formatTime = ms => new Date(ms).toLocaleTimeString([], {hour: '2-digit', minute: '2-digit'})
const formatDateTime = ms => (new Date(ms).toDateString() === new Date().toDateString() ? 'today' : new Date(ms).toLocaleDateString()) + ' ' + formatTime(ms)
function bytes(n) {
  let unit = 0
  for (; n >= 1024 && unit < 5; unit++) n /= 1024
  return `${number(n)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][unit]}`
}
function formatDuration(s) {
  if (s < 10) return `${number(s)}s`
  s = Math.round(s)
  if (s < 60) return `${s}s`
  if (s < 3600) return `${Math.floor(s / 60)}m${s % 60}s`
  return s < 172800 ? `${Math.floor(s / 3600)}h${Math.floor(s % 3600 / 60)}m` : `${Math.floor(s / 86400)} days`
}

const formatTimestamp = ms => element('time', null, new Date(ms).toDateString() === new Date().toDateString() ? new Date(ms).toLocaleTimeString() : new Date(ms).toLocaleString())
const formatLatency = seconds => seconds < 1 ? `${number(1000 * seconds)}\u00a0ms` : `${number(seconds)}\u00a0s`

// lowerBound formats a sum. If a part of it is missing, a zero means nothing.
const lowerBound = (n, partial, format = number) => !partial ? format(n) : n ? `at least ${format(n)}` : 'unknown'

const quiet = text => element('span.quiet', null, text)
const note = (...text) => element('p.note', null, text)

// userText shows a name that a client chose, and userLines a text that may have several lines.
// Only a word that may not fit on a line can be broken.
const isolateText = text => text ? element(/\S{25}/.test(text) ? 'bdi.text.long' : 'bdi.text', null, text) : ''
const userText = text => isolateText(escapeInvisible(text || ''))
const userLines = text => isolateText(escapeWithinLines(text || ''))

// table builds a table from rows of cells. A heading that starts with # marks a numeric column.
// On a narrow screen, each row of a stacked table becomes a block.
function table(headings, rows, stacked = true) {
  const cell = (tag, i, content) => element(headings[i][0] === '#' ? `${tag}.n` : tag, {'data-label': headings[i].replace('#', '')}, content)
  return element('div.scroll', null, element(stacked ? 'table.list.stacked' : 'table.list', null,
    element('tr', null, headings.map((h, i) => cell('th', i, h.replace('#', '')))),
    rows.map(row => element('tr', null, row.map((content, i) => cell('td', i, content))))))
}

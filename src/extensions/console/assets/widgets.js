// The parts that pages share.

/** @import { Child, Column, GroupDetail, Maybe, Paged, Tone, View } from './types' */
import { h, icon } from './dom.js'
import { UNKNOWN, count, printable, sentence, withQuery } from './format.js'

/** Members shown of one group. */
const MEMBERS_MAX = 500
const COLUMNS_ON_PHONES_MAX = 3

/** @type {Record<string, Tone>} */
const TONES = {
  healthy: 'good', active: 'good', stable: 'good', running: 'good', completecommit: 'good',
  degraded: 'warn', under_replicated: 'warn', read_only: 'warn', 'read-only': 'warn', unready: 'warn', fenced: 'warn',
  retrying: 'warn', unknown: 'warn', preparingrebalance: 'warn', completingrebalance: 'warn',
  impaired: 'bad', offline: 'bad', down: 'bad', unreachable: 'bad', failed: 'bad', lost: 'bad',
  draining: 'info', ongoing: 'info', preparecommit: 'info', prepareabort: 'info', assigning: 'info', reconciling: 'info',
  mirroring: 'good', failing: 'warn', promoting: 'info', cutting_over: 'info', failing_back: 'info',
  ready: 'good', not_ready: 'warn', left_out: 'warn', missing: 'warn', behind: 'info',
}

/** @param {string} state */
export const toneOf = (state) => TONES[state.toLowerCase()] ?? 'plain'

/**
 * @param {string | null} state
 * @param {string} [prefix]
 */
export function status(state, prefix) {
  if (state === null) return UNKNOWN
  const label = state.replace('_', '-')
  return h('span', { class: `status ${toneOf(state)}` }, prefix ? `${prefix} ${label}` : sentence(label))
}

/**
 * @param {Child} text
 * @param {Tone} tone
 */
export const tag = (text, tone = 'plain') => h('span', { class: `tag ${tone}` }, text)

/** @param {Child[]} text */
export const muted = (...text) => h('span', { class: 'muted' }, text)

/**
 * A name that a client chose, shortened to fit.
 * @param {string} text
 * @param {string} [href]
 */
export const name = (text, href) => h(href ? 'a' : 'span', { class: 'name', href, title: printable(text) }, printable(text))

/** @param {string} topic */
export const topicLink = (topic) => name(topic, `#/topics/${encodeURIComponent(topic)}`)

/** @param {string} id */
export const groupLink = (id) => name(id, withQuery('#/group', { id }))

/**
 * @param {string} subject
 * @param {Maybe<number>} [version]
 */
export const subjectLink = (subject, version) => name(subject, withQuery('#/subject', { name: subject, version }))

/**
 * The first few items, and how many more there are.
 * @param {Child[]} items
 */
export function some(items) {
  if (items.length === 0) return muted(UNKNOWN)
  return h('span', { class: 'inline' }, items.slice(0, 3), items.length > 3 && muted(`+${count(items.length - 3)} more`))
}

/**
 * @param {Child} title
 * @param {Child} tools
 * @param {Child[]} content
 */
export function card(title, tools, ...content) {
  const header = (title || tools) && h('header', {}, title && h('h2', {}, title), tools && h('div', { class: 'tools' }, tools))
  return h('section', { class: 'card' }, header, content)
}

/**
 * @param {string} label
 * @param {Child} value
 * @param {Child} [note]
 * @param {Tone} [tone]
 */
export function stat(label, value, note, tone = 'plain') {
  return h('div', { class: `stat ${tone}` }, h('span', {}, label), h('strong', {}, value), h('small', {}, note))
}

/**
 * @param {string} title
 * @param {Child} [hint]
 */
export const empty = (title, hint) => h('div', { class: 'empty' }, h('strong', {}, title), hint && h('p', {}, hint))

/**
 * @param {Tone} tone
 * @param {Child[]} text
 */
export const notice = (tone, ...text) => h('div', { class: `notice ${tone}` }, text)

/**
 * @param {number[]} nodes
 * @param {string} what
 */
export function missingNodes(nodes, what) {
  const who = nodes.length === 1 ? `Node ${nodes[0]} does` : `Nodes ${nodes.join(', ')} do`
  return nodes.length > 0 && notice('warn', h('strong', {}, 'This list may be incomplete. '), `${who} not list ${what} now.`)
}

/**
 * @param {number} fraction
 * @param {Tone} tone
 */
export function meter(fraction, tone = 'plain') {
  const width = fraction > 0 ? Math.max(2, Math.min(100, fraction * 100)) : 0
  return h('span', { class: `meter ${tone}` }, h('span', { style: `width: ${width.toFixed(1)}%` }))
}

/**
 * A table. The first column with `sort` is the default order. On a phone, a wide table folds each row into labelled cells,
 * of which the first and those of the class `whole` take a line each.
 * @template T
 * @param {T[]} rows
 * @param {Column<T>[]} columns
 * @param {View} [view]
 */
export function table(rows, columns, view) {
  const sorted = view?.query.get('sort') ?? columns.find((column) => column.sort)?.sort
  const head = columns.map(({ title, sort, class: kind }) => {
    if (!sort) return h('th', { class: kind }, title)
    const order = sort !== sorted ? null : ['name', 'partition'].includes(sort) ? 'ascending' : 'descending'
    return h('th', { class: kind, 'aria-sort': order }, h('button', { onclick: () => view?.set({ sort }) }, title))
  })
  const body = rows.map((row) => h('tr', {}, columns.map(({ title, class: kind, cell }) =>
    h('td', { class: kind, 'data-label': typeof title === 'string' && title !== '' && title }, cell(row)))))
  const folds = columns.length > COLUMNS_ON_PHONES_MAX || columns.some((column) => /\b(whole|value)\b/.test(column.class ?? ''))
  return h('div', { class: folds ? 'scroll folding' : 'scroll' }, h('table', {}, h('thead', {}, h('tr', {}, head)), h('tbody', {}, body)))
}

/**
 * One page of a list, with buttons for the others.
 * @template T
 * @param {View} view
 * @param {Paged<T>} page
 * @param {Column<T>[]} columns
 * @param {Child} whenEmpty
 */
export function pagedTable(view, { items, total, skip, limit }, columns, whenEmpty) {
  if (total === 0) return view.query.get('search') ? empty('Nothing matches the search') : whenEmpty
  const last = Math.floor((total - 1) / limit) * limit
  /** @type {(label: string, to: number) => Child} */
  const button = (label, to) => h('button', { disabled: to === skip, onclick: () => view.set({ skip: to }) }, label)
  const range = items.length ? `${count(skip + 1)}–${count(skip + items.length)}` : 'None'
  const buttons = [
    button('First', 0), button('Previous', Math.min(last, Math.max(0, skip - limit))),
    button('Next', Math.min(last, skip + limit)), button('Last', last),
  ]
  const pager = h('footer', {}, h('span', {}, `${range} of ${count(total)}`), h('div', { class: 'tools' }, buttons))
  return [table(items, columns, view), (total > limit || skip > 0) && pager]
}

/** @param {GroupDetail['members']} members */
export function memberCard(members) {
  const note = members.length > MEMBERS_MAX && muted(`The first ${MEMBERS_MAX} of ${count(members.length)}`)
  return card('Members', note, members.length === 0 ? empty('No consumer is connected') : table(members.slice(0, MEMBERS_MAX), [
    { title: 'Member', cell: (member) => [h('span', { class: 'mono' }, name(member.id)), member.instance_id && h('small', {}, 'Instance ', name(member.instance_id)),
      member.tasks && h('small', {}, name(`Tasks: ${member.tasks.active_tasks.join(' ') || 'none'}. Standbys: ${member.tasks.standby_tasks.join(' ') || 'none'}`))] },
    { title: 'Client', cell: (member) => name(member.client_id) },
    { title: 'Host', cell: (member) => h('span', { class: 'mono' }, name(member.host)) },
    { title: 'Partitions', class: 'number', cell: (member) => count(member.partitions) },
  ]))
}

/**
 * The named parameters of the address, for a request.
 * @param {View} view
 * @param {string[]} names
 */
export const passed = (view, ...names) => Object.fromEntries(names.map((one) => [one, view.query.get(one)]))

/**
 * @param {View} view
 * @param {string} label
 */
export function searchBox(view, label) {
  const input = h('input', { type: 'search', placeholder: label, 'aria-label': label, value: view.query.get('search'), maxlength: 250 })
  let timer = 0
  input.oninput = () => {
    clearTimeout(timer)
    timer = window.setTimeout(() => view.set({ search: input.value }), 150)
  }
  return h('label', { class: 'search' }, icon('search'), input)
}

/**
 * @param {View} view
 * @param {string} parameter
 * @param {string} label
 */
export function checkbox(view, parameter, label) {
  const input = h('input', { type: 'checkbox', checked: view.query.has(parameter) })
  input.onchange = () => view.set({ [parameter]: input.checked })
  return h('label', { class: 'check' }, input, label)
}

/**
 * @param {string | (() => Promise<Maybe<string>>)} source the text, or a function that fetches it and gives null if it cannot
 * @param {string} label
 */
export function copyButton(source, label) {
  /** @param {Event} event */
  const onclick = async ({ currentTarget: button }) => {
    const text = typeof source === 'string' ? source : await source()
    if (text === null) return
    // The clipboard API needs HTTPS or localhost.
    if (navigator.clipboard) await navigator.clipboard.writeText(text)
    else {
      // The body is inert under a modal dialog.
      const area = ((button instanceof Element && button.closest('dialog')) || document.body).appendChild(h('textarea', {}, text))
      area.select()
      document.execCommand('copy')
      area.remove()
    }
    if (button instanceof Element) button.animate({ color: ['#22a06b', '#22a06b'], scale: [1.25, 1] }, 600)
  }
  return h('button', { class: 'quiet', title: label, 'aria-label': label, onclick }, icon('copy'))
}

/** @param {string} text */
export const commandLine = (text) => h('div', { class: 'command' }, h('code', {}, text), copyButton(text, 'Copy the command'))

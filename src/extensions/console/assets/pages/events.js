// The cluster's history: what changed, when, and who or which rule changed it.

/** @import { Child, ClusterEvent, Column, Events, Page, Tone, View } from '../types' */
import { mayOnCluster, option } from '../caller.js'
import { h, update } from '../dom.js'
import { ago, counted, sentence, time, withQuery } from '../format.js'
import { Live, ROWS_DEFAULT, changeText, incompleteNotice, kindName, nameField } from '../inspection.js'
import { prose } from '../prose.js'
import { card, empty, muted, name, notice, passed, table, tag } from '../widgets.js'

/** The kinds of subject by which the history can be filtered. */
const SUBJECTS = { topic: 'Topic', group: 'Group', node: 'Node' }
const FILTERS = ['kind', ...Object.keys(SUBJECTS), 'user', 'since', 'until']

/** @type {Record<string, Tone>} */
const TONES = {
  unclean_election: 'bad', node_dead: 'bad', node_fenced: 'bad', topic_deleted: 'warn', records_deleted: 'warn', group_deleted: 'warn',
  offsets_reset: 'warn', offsets_deleted: 'warn', isr_shrunk: 'warn', transaction_timed_out: 'warn', transaction_aborted: 'warn',
  node_unfenced: 'good', isr_expanded: 'good', reassignment_finished: 'good',
}

/** The page of each kind of subject. @type {Record<string, (name: string) => string>} */
const PAGES = {
  cluster: () => '#/overview',
  node: () => '#/nodes',
  topic: (topic) => (topic ? `#/topics/${encodeURIComponent(topic)}` : '#/topics'),
  group: (id) => withQuery('#/group', { id }),
  transaction: (id) => withQuery('#/transaction', { id }),
  user: (search) => withQuery('#/users', { search }),
  acl: () => '#/acls',
  quota: () => '#/quotas',
  schema: (subject) => (subject ? withQuery('#/subject', { name: subject }) : '#/schemas'),
  mirror: () => '#/mirrors',
}

/** @param {ClusterEvent} event */
function subjectCell({ kind, subject, words }) {
  const isGone = ['topic_deleted', 'group_deleted', 'user_deleted', 'node_removed'].includes(kind)
  return name(words.subject, isGone ? undefined : PAGES[subject.kind]?.(subject.name))
}

/** @type {Column<ClusterEvent>[]} */
const COLUMNS = [
  { title: 'Event', cell: (event) => tag(kindName(event.kind), TONES[event.kind] ?? ('user' in event.actor ? 'info' : 'plain')) },
  { title: 'Time', cell: (event) => [h('span', { class: 'figure', title: time(event.time) }, time(event.time).slice(0, 19)), h('small', {}, ago(event.time))] },
  { title: 'Subject', class: 'subject', cell: subjectCell },
  { title: 'Change', class: 'wrap whole', cell: (event) => changeText(event) },
  {
    title: 'By', class: 'whole',
    cell: ({ actor, words }) => ('user' in actor
      ? [name(words.actor), actor.user.client_id && h('small', {}, 'with ', name(actor.user.client_id))]
      : muted(words.actor)),
  },
]

/** @param {Events} page */
function gaps(page) {
  const { disabled, unrecorded } = page
  return [
    incompleteNotice(page, 'The history is replicated, so only events that wait there for the quorum can be missing.'),
    disabled && notice('warn', h('strong', {}, 'No events are recorded. '), prose(`${sentence(disabled)}.`)),
    unrecorded > 0 && notice('warn', h('strong', {}, `The history lacks ${counted(unrecorded, 'event')}. `), "They wait for the metadata quorum, or were dropped meanwhile. The nodes' logs have them."),
    !mayOnCluster('Describe') && notice('info', h('strong', {}, 'These are only the events of what you may describe. '), 'Those of nodes, users and ACLs need Describe on the cluster.'),
  ]
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function eventsPage(view) {
  const live = new Live(view)
  const notices = h('div', { class: 'stack' })
  const list = h('div', { class: 'dense' })
  /** Changes filters, and returns to the newest events. @param {Record<string, string | number | null>} changes */
  const narrow = (changes) => view.set({ ...changes, before: null, after: null })

  const kind = h('select', { 'aria-label': 'Kind', onchange: () => narrow({ kind: kind.value }) }, h('option', { value: '' }, 'All kinds'))
  const named = Object.keys(SUBJECTS).find((one) => view.query.has(one)) ?? 'topic'
  let subjectName = view.query.get(named) ?? ''
  const setSubject = () => narrow({ topic: null, group: null, node: null, [subjectKind.value]: subjectName })
  const subjectKind = h('select', { 'aria-label': 'Kind of subject', onchange: setSubject },
    Object.entries(SUBJECTS).map(([value, text]) => h('option', { value, selected: value === named }, text)))
  const subject = nameField('Name or id', subjectName, (text) => {
    subjectName = text
    setSubject()
  })

  /** @type {(parameter: string, label: string) => Child} */
  const timeField = (parameter, label) => {
    const given = view.query.get(parameter)
    const input = h('input', { type: 'datetime-local', step: 1, value: given && time(Number(given)).slice(0, 19).replace(' ', 'T') })
    input.onchange = () => narrow({ [parameter]: new Date(input.value).getTime() || null })
    return h('label', { class: 'check' }, label, input)
  }
  const tools = [
    kind, h('span', { class: 'joined' }, subjectKind, subject), nameField('By user', view.query.get('user'), (user) => narrow({ user })), live.button,
    h('div', { class: 'tools whole' }, timeField('since', 'From'), timeField('until', 'Until'), muted(`Times are in ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`)),
  ]

  /** @param {Events} page */
  function pager({ events, has_more: hasMore, complete_since: completeSince }) {
    const isForward = view.query.has('after')
    const hasOlder = events.length > 0 && (isForward || hasMore)
    const hasNewer = isForward ? hasMore : view.query.has('before')
    /** @type {(label: string, isEnabled: boolean, position: Record<string, number | undefined>) => Child} */
    const button = (label, isEnabled, position) => h('button', { disabled: !isEnabled, onclick: () => view.set({ before: null, after: null, ...position }) }, label)
    const start = !hasOlder && completeSince !== null && ` Events before ${time(completeSince).slice(0, 19)} may have been discarded.`
    return h('footer', {}, h('span', {}, `${counted(events.length, 'event')}, the newest first.`, start), h('div', { class: 'tools' },
      button('Newest', hasNewer, {}), button('Newer', hasNewer && events.length > 0, { after: events.at(-1)?.sequence }), button('Older', hasOlder, { before: events[0]?.sequence })))
  }

  /** The events on the page, if it is not the newest. @type {ClusterEvent[]} */
  let older = []
  /** @param {string | number | null | undefined} ms */
  const instant = (ms) => (Number(ms) > 0 && Number(ms) < 8e15 ? new Date(Number(ms)).toISOString() : null)

  return {
    title: 'Events',
    command() {
      const { query } = view
      // The command knows no pages, so an older one is named by the end of its time.
      const until = older.length > 0 ? Math.max(...older.map((event) => event.time)) : query.get('until')
      return [['cluster', 'events'], [], [
        ...['kind', ...Object.keys(SUBJECTS), 'user'].flatMap((one) => option(`--${one}`, query.get(one))),
        ...option('--since', instant(query.get('since'))), ...option('--until', instant(until)), ...option('--limit', ROWS_DEFAULT),
      ]]
    },
    body: [notices, card(null, tools, list)],
    pause: live.pause,
    async load() {
      if (kind.length === 1) {
        /** @type {{ kinds: { kind: string, meaning: string }[] }} */
        const { kinds } = await view.get('event-kinds')
        const chosen = view.query.get('kind') ?? ''
        if (chosen.includes(',')) kinds.push({ kind: chosen, meaning: '' })
        kind.append(...kinds.map((one) => h('option', { value: one.kind, title: one.meaning, selected: one.kind === chosen }, kindName(one.kind))))
      }
      /** @type {Events | null} */
      const page = await live.get('events', passed(view, ...FILTERS, 'before', 'after'))
      if (!page) return
      // Paging forwards has reached the present.
      if (view.query.has('after') && !page.has_more) return view.set({ after: null })
      const isPaged = view.query.has('before') || view.query.has('after')
      older = isPaged ? page.events : []
      const isFiltered = FILTERS.some((one) => view.query.has(one))
      update(notices, gaps(page))
      update(list,
        page.events.length > 0 ? table([...page.events].reverse(), COLUMNS) : empty(isFiltered ? 'No event matches' : 'No events', isFiltered && 'A name must be whole.'),
        (page.events.length > 0 || isPaged || page.complete_since !== null) && pager(page))
    },
  }
}

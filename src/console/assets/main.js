// The frame around the pages: navigation, polling, errors and the theme.

/** @import { Health, Info, Maybe, Page, View } from './types' */
import { ApiError, get } from './api.js'
import { h, icon, update } from './dom.js'
import { printable, quoted, sentence, withQuery } from './format.js'
import { connectorsPage } from './pages/connectors.js'
import { groupPage, groupsPage } from './pages/groups.js'
import { nodesPage } from './pages/nodes.js'
import { overviewPage } from './pages/overview.js'
import { recordsPage } from './pages/records.js'
import { replicasPage } from './pages/replicas.js'
import { configsPage, topicPage, topicsPage } from './pages/topics.js'
import { transactionsPage } from './pages/transactions.js'
import { commandLine, empty, name, notice, status, toneOf } from './widgets.js'

const PAUSE_MS = 2000
const HEALTH_PAUSE_MS = 5000

const SECTIONS = /** @type {const} */ ([
  ['overview', 'Overview'], ['nodes', 'Nodes'], ['replicas', 'Replica map'], ['topics', 'Topics'],
  ['groups', 'Consumer groups'], ['transactions', 'Transactions'], ['connectors', 'Connectors'],
])

/** @type {[RegExp, string, (view: View, topic: string) => Page][]} */
const ROUTES = [
  [/^(?:overview)?$/, 'overview', (view) => overviewPage(view, showHealth)],
  [/^nodes$/, 'nodes', nodesPage],
  [/^replicas$/, 'replicas', replicasPage],
  [/^topics$/, 'topics', topicsPage],
  [/^topics\/([\w.-]+)$/, 'topics', topicPage],
  [/^topics\/([\w.-]+)\/records$/, 'topics', recordsPage],
  [/^topics\/([\w.-]+)\/configs$/, 'topics', configsPage],
  [/^groups$/, 'groups', groupsPage],
  [/^group$/, 'groups', groupPage],
  [/^transactions$/, 'transactions', transactionsPage],
  [/^connectors$/, 'connectors', connectorsPage],
]

const [nav, about, main] = ['nav', 'about', 'page'].map((id) => /** @type {HTMLElement} */ (document.getElementById(id)))
const banner = h('div')
/** @type {Maybe<Info>} */
let info = null
/** @type {Maybe<Health>} */
let health = null
let section = ''
let opened = new AbortController()

function showFrame() {
  update(nav, SECTIONS.map(([id, title]) =>
    h('a', { href: `#/${id}`, 'aria-current': id === section && 'page' }, icon(id), h('span', {}, title))))
  const facts = info && [['Node', String(info.node)], ['Cluster', info.cluster], ['Version', info.version], ['Commit', info.commit], ['User', info.user]]
  update(about,
    h('div', { class: 'between' },
      health ? h('a', { href: '#/overview' }, status(health.status)) : h('span'),
      h('button', { class: 'quiet', title: 'Switch between light and dark', 'aria-label': 'Switch theme', onclick: switchTheme }, icon('theme'))),
    h('dl', {}, facts?.map(([label, value]) => value !== null && [h('dt', {}, label), h('dd', {}, name(value))])))
  const worst = health?.status !== 'healthy' && section !== 'overview' && health?.reasons[0]
  update(banner, health && worst && notice(toneOf(health.status),
    h('strong', {}, `Cluster ${health.status}. `), `${sentence(printable(worst.message))}. `, h('a', { href: '#/overview' }, 'See next steps')))
}

/** @param {Maybe<Health>} latest */
function showHealth(latest) {
  health = latest
  showFrame()
}

/** The overview reports the health that it loads; on other pages the frame asks. */
async function watchHealth() {
  let isAllowed = true
  if (!document.hidden && section !== 'overview') {
    showHealth(await get('health').catch((error) => {
      isAllowed = error.code !== 'forbidden'
      return null
    }))
  }
  if (isAllowed) setTimeout(watchHealth, HEALTH_PAUSE_MS)
}

function switchTheme() {
  const { dataset } = document.documentElement
  const isDark = dataset.theme ? dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches
  dataset.theme = isDark ? 'light' : 'dark'
  localStorage.setItem('theme', dataset.theme)
}

/** @param {Page} page */
function commandOf(page) {
  const [words, operands = [], own = []] = page.command()
  const login = info?.user ? ['--command-config', 'client.properties'] : []
  const options = [...own, ...(info?.bootstrap ? ['-b', info.bootstrap] : []), ...login]
  const looksLikeOption = operands.some((operand) => operand.startsWith('-'))
  const rest = looksLikeOption ? [...options, '--', ...operands] : [...operands, ...options]
  return ['purlin', ...words, ...rest].map(quoted).join(' ')
}

/** @type {() => Page} */
const unknownPage = () => ({
  title: 'Page not found',
  command: () => [['cluster', 'health']],
  body: empty('There is no page at this address', h('a', { href: '#/overview' }, 'Go to the overview')),
  load: async () => {},
  pause: () => null,
})

function open() {
  opened.abort()
  const closed = (opened = new AbortController()).signal
  const [path, ...search] = location.hash.replace(/^#\/?/, '').split('?')
  const route = ROUTES.find(([pattern]) => pattern.test(path))
  let loading = new AbortController()
  let timer = 0
  let hasData = false

  /** @type {View} */
  const view = {
    closed,
    query: new URLSearchParams(search.join('?')),
    get: (resource, query) => get(resource, query, AbortSignal.any([closed, loading.signal])),
    set(changes) {
      if (closed.aborted) return
      const address = withQuery(`#/${path}`, { ...Object.fromEntries(view.query), skip: null, ...changes })
      view.query = new URLSearchParams(address.split('?')[1])
      history.replaceState(null, '', address)
      load()
    },
  }
  const page = route ? route[2](view, route[0].exec(path)?.[1] ?? '') : unknownPage()
  const [command, problem] = [h('div', { class: 'equivalent' }), h('div', { role: 'alert' })]
  const content = h('div', { class: 'content' }, page.body)
  const parent = page.parent && [h('a', { href: page.parent.href }, page.parent.title), h('span', { class: 'muted' }, '/')]
  main.replaceChildren(h('header', {}, h('h1', {}, parent, name(page.title)), command), banner, problem, content)
  main.dataset.state = 'loading'
  document.title = `${printable(page.title)} · Purlin`
  section = route?.[1] ?? ''
  scrollTo(0, 0)
  showFrame()

  /** @param {unknown} error */
  function fail(error) {
    if (!(error instanceof ApiError)) throw error
    const isAbsent = ['forbidden', 'records_hidden', 'not_found'].includes(error.code)
    const isRefusal = isAbsent || error.code === 'bad_request'
    main.dataset.state = isAbsent ? 'absent' : hasData && !isRefusal ? 'stale' : 'failed'
    const stale = main.dataset.state === 'stale' && ' The data below is outdated.'
    update(problem, notice(isRefusal ? 'warn' : 'bad', h('strong', {}, `${sentence(printable(error.message))}. `), error.next, stale))
    // A refusal would only repeat, and fill the audit log.
    return isRefusal && error.code !== 'not_found' ? null : PAUSE_MS
  }

  async function load() {
    clearTimeout(timer)
    loading.abort()
    const { signal } = (loading = new AbortController())
    /** @type {Maybe<number>} */
    let pause = PAUSE_MS
    try {
      if (!info) {
        info = await view.get('info')
        showFrame()
      }
      update(command, commandLine(commandOf(page)))
      if (!document.hidden || !hasData) await page.load()
      hasData = true
      main.dataset.state = 'ready'
      update(command, commandLine(commandOf(page)))
      update(problem)
      if (page.pause) pause = page.pause()
    } catch (error) {
      if (signal.aborted || closed.aborted) return
      pause = fail(error)
    }
    if (pause !== null && !signal.aborted && !closed.aborted) timer = window.setTimeout(load, pause)
  }
  closed.addEventListener('abort', () => clearTimeout(timer))
  load()
}

const theme = localStorage.getItem('theme')
if (theme) document.documentElement.dataset.theme = theme
addEventListener('hashchange', open)
open()
watchHealth()

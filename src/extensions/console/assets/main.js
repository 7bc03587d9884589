// The frame around the pages: navigation, polling, errors and the theme.

/** @import { Health, Info, Maybe, Page, View } from './types' */
import { logOutButton } from './actions/access.js'
import { ApiError, get, silenceMs, unreachable } from './api.js'
import { caller, mayOnCluster, mayRead, shellLine } from './caller.js'
import { h, icon, update } from './dom.js'
import { printable, sentence, time, withQuery } from './format.js'
import { aclsPage, quotasPage, usersPage } from './pages/access.js'
import { clientsPage } from './pages/clients.js'
import { brokerConfigsPage, topicConfigsPage } from './pages/configs.js'
import { connectorsPage } from './pages/connectors.js'
import { eventsPage } from './pages/events.js'
import { manualPage } from './pages/manual.js'
import { mirrorsPage } from './pages/mirrors.js'
import { consumersPage, groupPage, groupsPage } from './pages/groups.js'
import { nodesPage } from './pages/nodes.js'
import { overviewPage } from './pages/overview.js'
import { recordsPage } from './pages/records.js'
import { replicasPage } from './pages/replicas.js'
import { subjectPage, subjectsPage } from './pages/schemas.js'
import { searchPage } from './pages/search.js'
import { shareGroupPage, shareGroupsPage } from './pages/share-groups.js'
import { slowPage } from './pages/slow.js'
import { topPage } from './pages/top.js'
import { topicPage, topicsPage } from './pages/topics.js'
import { transactionPage, transactionsPage } from './pages/transactions.js'
import { prose } from './prose.js'
import { otherConsoles, rememberAdminPorts, watchNode } from './pulse.js'
import { commandLine, empty, name, notice, status, toneOf } from './widgets.js'

const PAUSE_MS = 2000
const HEALTH_PAUSE_MS = 5000
/** An older verdict is shown as unknown. */
const HEALTH_AGE_MS_MAX = 15000
/** Data is marked as outdated if its refresh takes longer. One node that hangs delays a refresh by less. */
const REFRESH_MS_MAX = 10000

/** @param {Info['may']} may */
const seesActivity = (may) => may.see_topics || may.see_groups || mayOnCluster('Describe')

/** Each with a test of whether the caller can see anything there. @type {[Parameters<typeof icon>[0], string, (may: Info['may']) => boolean][]} */
const SECTIONS = [
  ['overview', 'Overview', () => mayOnCluster('Describe')],
  ['nodes', 'Nodes', () => mayOnCluster('Describe')],
  ['replicas', 'Replica map', () => mayOnCluster('Describe')],
  ['topics', 'Topics', (may) => may.see_topics || may.create_topics],
  ['schemas', 'Schemas', (may) => may.see_schemas],
  ['groups', 'Consumer groups', (may) => may.see_groups],
  ['share-groups', 'Share groups', (may) => may.see_groups],
  ['transactions', 'Transactions', (may) => may.see_transactions],
  ['connectors', 'Pipelines', (may) => may.see_connectors],
  ['mirrors', 'Mirrors', (may) => may.cluster.includes('Describe')],
  ['top', 'Top', seesActivity],
  ['clients', 'Clients', seesActivity],
  ['slow', 'Slow requests', seesActivity],
  ['events', 'Events', seesActivity],
  ['users', 'Users', () => mayOnCluster('Describe')],
  ['acls', 'ACLs', () => mayOnCluster('Describe')],
  ['quotas', 'Quotas', () => mayOnCluster('DescribeConfigs')],
  ['configs', 'Broker configs', () => mayOnCluster('DescribeConfigs')],
]

/** @type {[RegExp, string, (view: View, topic: string) => Page][]} */
const ROUTES = [
  [/^(?:overview)?$/, 'overview', (view) => overviewPage(view, showHealth)],
  [/^nodes$/, 'nodes', nodesPage],
  [/^replicas$/, 'replicas', replicasPage],
  [/^topics$/, 'topics', topicsPage],
  [/^topics\/([\w.-]+)$/, 'topics', topicPage],
  [/^topics\/([\w.-]+)\/records$/, 'topics', recordsPage],
  [/^topics\/([\w.-]+)\/configs$/, 'topics', topicConfigsPage],
  [/^topics\/([\w.-]+)\/search$/, 'topics', searchPage],
  [/^topics\/([\w.-]+)\/consumers$/, 'topics', consumersPage],
  [/^groups$/, 'groups', groupsPage],
  [/^group$/, 'groups', groupPage],
  [/^share-groups$/, 'share-groups', shareGroupsPage],
  [/^share-group$/, 'share-groups', shareGroupPage],
  [/^schemas$/, 'schemas', subjectsPage],
  [/^subject$/, 'schemas', subjectPage],
  [/^transactions$/, 'transactions', transactionsPage],
  [/^transaction$/, 'transactions', transactionPage],
  [/^connectors$/, 'connectors', connectorsPage],
  [/^mirrors$/, 'mirrors', mirrorsPage],
  [/^top$/, 'top', topPage],
  [/^clients$/, 'clients', clientsPage],
  [/^slow$/, 'slow', slowPage],
  [/^events$/, 'events', eventsPage],
  [/^manual\/([a-z]+\/[A-Z_]+)$/, '', manualPage],
  [/^users$/, 'users', usersPage],
  [/^acls$/, 'acls', aclsPage],
  [/^quotas$/, 'quotas', quotasPage],
  [/^configs$/, 'configs', brokerConfigsPage],
]

const [nav, about, main] = ['nav', 'about', 'page'].map((id) => /** @type {HTMLElement} */ (document.getElementById(id)))
const banner = h('div')
/** @type {Maybe<Health>} */
let health = null
let healthExpiry = 0
let responds = true
/** Tells the open page that `responds` has changed. */
let onPulse = () => {}
let section = ''
let opened = new AbortController()

const visibleSections = () => SECTIONS.filter(([, , isVisible]) => caller.info && isVisible(caller.info.may))

/** The first section in which the caller can see anything. */
const home = () => visibleSections()[0]?.[0] ?? 'topics'

function showFrame() {
  const { info } = caller
  update(nav, visibleSections().map(([id, title]) =>
    h('a', { href: `#/${id}`, 'aria-current': id === section && 'page' }, icon(id), h('span', {}, title))))
  const facts = info && [['Node', String(info.node)], ['Cluster', info.cluster], ['Version', info.version], ['Commit', info.commit], ['User', info.user]]
  update(about,
    h('div', { class: 'between' },
      !responds ? h('span', { class: 'status bad' }, 'No response')
        : mayOnCluster('Describe') && healthExpiry ? h('a', { href: '#/overview' }, status(health?.status ?? 'unknown')) : h('span'),
      info?.user && h('span', { class: 'push' }, logOutButton()),
      h('button', { class: 'quiet', title: 'Switch between light and dark', 'aria-label': 'Switch theme', onclick: switchTheme }, icon('theme'))),
    h('dl', {}, facts?.map(([label, value]) => value !== null && [h('dt', {}, label), h('dd', {}, name(value))])))
  const worst = responds && health?.status !== 'healthy' && section !== 'overview' && health?.reasons[0]
  update(banner, health && worst && notice(toneOf(health.status),
    h('strong', {}, `Cluster ${health.status}. `), prose(`${sentence(worst.message)}. `), h('a', { href: '#/overview' }, 'See next steps')))
}

/** @param {Maybe<Health>} latest */
function showHealth(latest) {
  health = latest
  if (latest) rememberAdminPorts(latest)
  clearTimeout(healthExpiry)
  healthExpiry = window.setTimeout(() => health && showHealth(null), HEALTH_AGE_MS_MAX)
  showFrame()
}

/** The overview reports the health that it loads; on other pages the frame asks. */
async function watchHealth() {
  let isAllowed = true
  if (!document.hidden && section !== 'overview' && mayOnCluster('Describe')) {
    showHealth(await get('health').catch((error) => {
      isAllowed = error.code !== 'forbidden'
      return null
    }))
  }
  if (isAllowed) setTimeout(watchHealth, HEALTH_PAUSE_MS)
}

/** On a narrow screen, the sections scroll sideways. */
function revealSection() {
  const current = nav.querySelector('[aria-current]')
  if (current instanceof HTMLElement) nav.scrollLeft = current.offsetLeft - (nav.clientWidth - current.offsetWidth) / 2
}

function switchTheme() {
  const { dataset } = document.documentElement
  const isDark = dataset.theme ? dataset.theme === 'dark' : matchMedia('(prefers-color-scheme: dark)').matches
  dataset.theme = isDark ? 'light' : 'dark'
  localStorage.setItem('theme', dataset.theme)
}

/** @type {() => Page} */
const unknownPage = () => ({
  title: 'Page not found',
  command: () => [['cluster', 'health']],
  body: empty('There is no page at this address', h('a', { href: '#/' }, 'Go to the start page')),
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
  /** When the data on the page was loaded. @type {Maybe<number>} */
  let loadedAt = null
  let hasActions = false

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
    reload() {
      if (closed.aborted) return
      page.forget?.()
      load()
    },
  }
  const page = route ? route[2](view, route[0].exec(path)?.[1] ?? '') : unknownPage()
  const [command, problem, actions] = [h('div', { class: 'equivalent' }), h('div', { role: 'alert' }), h('div', { class: 'tools actions' })]
  const content = h('div', { class: 'content' }, page.body)
  const parent = page.parent && [h('a', { href: page.parent.href }, page.parent.title), h('span', { class: 'muted' }, '/')]
  main.replaceChildren(h('header', {}, h('h1', {}, parent, name(page.title)), command, actions), banner, problem, content)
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
    main.dataset.state = isAbsent ? 'absent' : loadedAt && !isRefusal ? 'stale' : 'failed'
    const stale = main.dataset.state === 'stale' && `The data below is outdated: it is from ${time(Number(loadedAt)).slice(11, 19)}. `
    const next = error.code === 'unreachable' && caller.info ? otherConsoles() : prose(error.next)
    update(problem, notice(isRefusal ? 'warn' : 'bad', h('strong', {}, `${sentence(printable(error.message))}. `), stale, next))
    if (section === 'overview') showHealth(null)
    // A refusal would only repeat, and fill the audit log.
    return isRefusal && error.code !== 'not_found' ? null : PAUSE_MS
  }

  onPulse = () => (responds ? load() : fail(unreachable()))
  const late = () => responds && fail(new ApiError({ code: 'late', message: 'the cluster is slow to respond', next: 'The page keeps waiting.' }))

  /** @param {boolean} isRefresh whether the user has not asked for it */
  async function load(isRefresh = false) {
    clearTimeout(timer)
    timer = isRefresh && loadedAt ? window.setTimeout(late, REFRESH_MS_MAX) : 0
    loading.abort()
    const { signal } = (loading = new AbortController())
    /** @type {Maybe<number>} */
    let pause = PAUSE_MS
    try {
      if (caller.info) update(command, commandLine(shellLine(page.command())))
      if (!hasActions) {
        // Rights are read again for each page, since an administrator may have changed them.
        const isFirst = !caller.info
        caller.info = await view.get('info')
        if (isFirst) watchHealth()
        if (path === '' && home() !== 'overview') return location.replace(`#/${home()}`)
        showFrame()
        revealSection()
        update(actions, await page.actions?.())
        update(command, commandLine(shellLine(page.command())))
        hasActions = true
      }
      if (!document.hidden || !loadedAt) {
        await page.load()
        // A page that is paused loads without a request.
        if (!responds && silenceMs() > PAUSE_MS) throw unreachable()
        loadedAt = Date.now()
        main.dataset.state = 'ready'
        update(command, commandLine(shellLine(page.command())))
        update(problem)
      }
      if (page.pause) pause = page.pause()
    } catch (error) {
      if (signal.aborted || closed.aborted) return
      pause = fail(error)
    }
    if (signal.aborted || closed.aborted) return
    clearTimeout(timer)
    if (pause !== null) timer = window.setTimeout(refresh, pause)
  }

  async function refresh() {
    await mayRead()
    if (!closed.aborted) load(true)
  }
  closed.addEventListener('abort', () => clearTimeout(timer))
  if (!responds) onPulse()
  load()
}

const theme = localStorage.getItem('theme')
if (theme) document.documentElement.dataset.theme = theme
watchNode((respondsNow) => {
  if (responds === respondsNow) return
  responds = respondsNow
  if (!responds) health = null
  showFrame()
  onPulse()
})
addEventListener('hashchange', open)
addEventListener('resize', revealSection)
open()

// Users, ACLs and quotas.

/** @import { Acl, Page, Paged, Quota, User, View } from '../types' */
import { addAcls, deleteUser, missingForQuotas, quotaButton, removeAcl, removeQuota, resourceOf, setPassword } from '../actions/access.js'
import { caller, mayOnCluster, option } from '../caller.js'
import { actionButton } from '../dialog.js'
import { h, update } from '../dom.js'
import { count, exactBytes, sentence, withQuery } from '../format.js'
import { connected } from '../prose.js'
import { card, empty, muted, name, notice, pagedTable, passed, searchBox, tag } from '../widgets.js'

const missing = () => (mayOnCluster('Alter') ? null : 'Alter on the cluster')

/**
 * @param {View} view
 * @returns {Page}
 */
export function usersPage(view) {
  const list = h('div')
  return {
    title: 'Users',
    command: () => [['user', 'list']],
    actions: async () => actionButton(view, 'Create user', missing(), () => setPassword(null)),
    body: card(null, searchBox(view, 'Search users'), list),
    async load() {
      /** @type {{ users: Paged<User & { inherited_acls: number }> }} */
      const { users } = await view.get('users', passed(view, 'search', 'skip'))
      update(list, pagedTable(view, users, [
        { title: 'User', cell: (user) => h('span', { class: 'inline' }, h('strong', {}, name(user.name)),
          user.super_user && tag('super user', 'info'), user.name === caller.info?.user && tag('you')) },
        { title: 'Mechanisms', cell: (user) => muted(user.mechanisms.join(', ')) },
        { title: 'Groups', class: 'wrap', cell: (user) => h('span', { class: 'inline' },
          user.groups.map((group) => h('a', { href: withQuery('#/acls', { principal: `Group:${group}` }) }, name(group)))) },
        { title: 'ACLs', class: 'number', cell: (user) => [
          h('a', { href: withQuery('#/acls', { principal: `User:${user.name}` }) }, count(user.acls + user.inherited_acls)),
          user.inherited_acls > 0 && h('small', {}, `${count(user.inherited_acls)} inherited`),
        ] },
        { title: '', class: 'buttons', cell: (user) => [
          actionButton(view, 'Set password', missing(), () => setPassword(user.name)),
          actionButton(view, 'Delete', missing(), () => deleteUser(user)),
        ] },
      ], empty('No users yet', 'Users log in with SCRAM on a secure cluster.')))
    },
  }
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function aclsPage(view) {
  const [warning, list] = [h('div'), h('div', { class: 'stacked' })]
  const principal = view.query.get('principal')
  const inherited = Boolean(principal?.startsWith('User:'))
  const only = principal && [muted(inherited ? 'All that apply to ' : 'Only ', name(principal)), h('a', { href: '#/acls' }, 'Show all')]
  return {
    title: 'ACLs',
    command: () => [['acl', 'list'], [], principal?.startsWith('Group:') ? option('--user-group', principal) : [...option('--user', principal), ...(inherited ? ['--inherited'] : [])]],
    actions: async () => actionButton(view, 'Add ACLs', missing(), () => addAcls(principal)),
    body: [warning, card(null, [searchBox(view, 'Search users and resources'), only], list)],
    async load() {
      /** @type {{ acls: Paged<Acl>, enforced: boolean, super_user: boolean, ignores_groups: boolean }} */
      const { acls, enforced, super_user: isSuperUser, ignores_groups: ignoresGroups } = await view.get('acls', { ...passed(view, 'search', 'principal', 'skip'), inherited })
      update(warning, !enforced && notice('warn', h('strong', {}, 'This cluster has no authorizer. '), 'Every client may do everything; a secure cluster has one.'),
        isSuperUser && notice('info', h('strong', {}, 'This is a super user. '), 'It may do everything, whatever the ACLs say.'),
        ignoresGroups && notice('warn', h('strong', {}, 'ACLs for groups match nobody. '), 'To apply them, run ', h('code', {}, connected('purlin cluster config set purlin.acl.groups.enable=true'))))
      update(list, pagedTable(view, acls, [
        { title: 'Principal', cell: (acl) => [h('strong', {}, name(acl.principal)), acl.host !== '*' && h('small', {}, 'from ', name(acl.host))] },
        { title: 'Operation', cell: (acl) => h('span', { class: 'inline' }, tag(acl.permission, acl.permission === 'Deny' ? 'bad' : 'good'), acl.operation) },
        { title: 'Resource', class: 'wrap', cell: (acl) => [sentence(resourceOf(acl)[0]), h('strong', { class: 'mono' }, resourceOf(acl)[1])] },
        { title: '', class: 'buttons', cell: (acl) => actionButton(view, 'Remove', missing(), () => removeAcl(acl)) },
      ], empty('No ACLs', enforced && 'Without one, only super users have access by default.')))
    },
  }
}

/** @type {Record<string, string>} */
const HOLDERS = { user: 'user', 'client-id': 'client id', ip: 'address' }

/** @param {Quota} quota */
function rate({ quota, value }) {
  if (quota.endsWith('byte_rate')) return `${exactBytes(value)}/s`
  const number = value.toLocaleString('en-US', { maximumSignificantDigits: 15 })
  return quota === 'request_percentage' ? `${number}% of a thread` : `${number}/s`
}

/**
 * @param {View} view
 * @returns {Page}
 */
export function quotasPage(view) {
  const list = h('div', { class: 'stacked' })
  return {
    title: 'Quotas',
    command: () => [['quota', 'list']],
    actions: async () => quotaButton(view, {}),
    body: card(null, searchBox(view, 'Search quotas'), list),
    async load() {
      /** @type {{ quotas: Paged<Quota> }} */
      const { quotas } = await view.get('quotas', passed(view, 'search', 'skip'))
      update(list, pagedTable(view, quotas, [
        { title: 'Applies to', cell: ({ entity }) => Object.entries(entity).reverse().map(([kind, holder]) =>
          h('div', {}, holder === null ? muted(`Each ${HOLDERS[kind]} without its own`) : [muted(`${sentence(HOLDERS[kind])} `), h('strong', {}, name(holder))])) },
        { title: 'Quota', class: 'wrap', cell: (one) => h('span', { class: 'mono' }, one.quota) },
        { title: 'Limit on each node', class: 'number', cell: rate },
        { title: '', class: 'buttons', cell: (one) => actionButton(view, 'Remove', missingForQuotas(), () => removeQuota(one)) },
      ], empty('No quotas', 'A quota limits the bytes or requests of a user or a client id.')))
    },
  }
}

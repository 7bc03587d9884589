// Manages users, ACLs and quotas, and ends the login.

/** @import { Acl, Action, Command, Maybe, Quota, User, View } from '../types' */
import { ApiError, act } from '../api.js'
import { caller, holdReads, mayOnCluster, option, risk } from '../caller.js'
import { actionButton, toast } from '../dialog.js'
import { h } from '../dom.js'
import { choice, labelled, side, textInput, tick } from '../form.js'
import { counted, printable, sentence } from '../format.js'
import { copyButton, empty, name, notice } from '../widgets.js'

/** @typedef {{ duplicates: Acl[], warnings: string[] }} AclReview */

const LOGOUT_MS_MAX = 5000

/** @type {Record<string, { label: string, flag: string, operations: string[] }>} */
const RESOURCES = {
  Topic: { label: 'Topic', flag: '--topic', operations: ['Read', 'Write', 'Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'All'] },
  Group: { label: 'Consumer group', flag: '--group', operations: ['Read', 'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'All'] },
  TransactionalId: { label: 'Transactional id', flag: '--transactional-id', operations: ['Write', 'Describe', 'All'] },
  Subject: { label: 'Schema subject', flag: '--subject', operations: ['Read', 'Write', 'Delete', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'All'] },
  Cluster: { label: 'Cluster', flag: '--cluster', operations: ['Create', 'Delete', 'Alter', 'Describe', 'DescribeConfigs', 'AlterConfigs', 'ClusterAction', 'IdempotentWrite', 'All'] },
}

/**
 * Makes the browser forget the login, and clears the page. A browser keeps a login until another replaces it, so this logs in
 * with one that has no rights. `fetch` cannot do that.
 */
function logOut() {
  holdReads()
  const start = location.origin + location.pathname
  const request = new XMLHttpRequest()
  request.open('GET', new URL('api/v1/logout', start), true, 'logged-out', 'logged-out')
  request.timeout = LOGOUT_MS_MAX
  request.onloadend = () => {
    const outcome = request.status === 204
      ? empty('You are logged out', h('a', { href: start }, 'Log in'))
      : notice('bad', h('strong', {}, 'You are still logged in. '), 'This node did not respond. Close the browser to log out.')
    document.title = 'Purlin'
    document.body.replaceChildren(h('main', { style: 'grid-column: 1 / -1' }, outcome))
  }
  request.send()
}

export const logOutButton = () => h('button', { type: 'button', class: 'quiet', onclick: logOut }, 'Log out')

/**
 * Creates a user, or replaces the password of `existing`.
 * @param {Maybe<string>} existing
 * @returns {Action & { onClose: () => void }}
 */
export function setPassword(existing) {
  const user = textInput({ required: true })
  const password = textInput({ type: 'password', autocomplete: 'new-password' })
  const who = () => existing ?? user.value.trim()
  const isOwn = existing !== null && existing === caller.info?.user
  const consequence = isOwn && ' You will have to log in again.'
  let hasLoginEnded = false
  return {
    title: existing === null ? 'Create a user' : ['Replace the password of ', name(existing), '?'],
    label: existing === null ? 'Create' : 'Replace password',
    isDestructive: existing !== null,
    fields: [existing === null ? labelled('Name', user) : h('p', {}, risk('set-password'), consequence),
      labelled('Password', password, 'Leave it empty to generate one.')],
    command: () => [['user', existing === null ? 'create' : 'set-password'], [who() || 'NAME'], password.value ? ['--password-file', 'password.txt'] : []],
    async run() {
      // The browser's login prompt would cover the new password.
      const release = isOwn ? holdReads() : () => {}
      /** @type {{ password: Maybe<string> }} */
      const generated = await act(existing === null ? 'create-user' : 'set-password', { user: who(), password: password.value }).catch((error) => {
        release()
        throw error
      })
      hasLoginEnded = isOwn
      const done = [existing === null ? 'Created user ' : 'Replaced the password of ', name(who()), '.']
      if (generated.password === null) return toast(done)
      return [h('p', {}, done, ' Copy the password now; it is not shown again.'),
        h('div', { class: 'command secret' }, h('code', {}, generated.password), copyButton(generated.password, 'Copy the password'))]
    },
    onClose: () => hasLoginEnded && logOut(),
  }
}

/**
 * @param {User} user
 * @returns {Action}
 */
export const deleteUser = (user) => ({
  title: ['Delete user ', name(user.name), '?'],
  label: 'Delete',
  isDestructive: true,
  fields: h('p', {}, risk('delete-user'),
    user.acls > 0 && ` Its ${counted(user.acls, 'ACL')} will remain, and apply to a new user of this name.`,
    user.groups.length > 0 && ` The name stays in its ${counted(user.groups.length, 'group')}.`),
  command: () => [['user', 'delete'], [user.name]],
  async run() {
    await act('delete-user', { user: user.name })
    toast('Deleted user ', name(user.name), '.')
  },
})

/**
 * A principal without its type, unless the name could then be taken for another principal, a list or a pattern.
 * @param {string} principal
 * @param {string} types
 */
const shortPrincipal = (principal, types) => principal.replace(new RegExp(`^(?:${types}):(?=\\*$|[^:,*]*$)`), '')

/**
 * @param {string} verb
 * @param {Acl} acl whose operation may be a list
 * @returns {Command}
 */
function aclCommand(verb, acl) {
  const flag = RESOURCES[acl.resource_type]?.flag
  // Kafka's tools can store ACLs for which there is no flag.
  if (!flag) return [['acl', 'list']]
  return [['acl', verb], [], [
    ...option(acl.principal.startsWith('Group:') ? '--user-group' : '--user', shortPrincipal(acl.principal, 'User|Group') || 'NAME'),
    ...(flag === '--cluster' ? [flag] : option(flag, acl.name || 'NAME')), ...(acl.pattern_type === 'Prefixed' ? ['--prefix'] : []),
    ...option('--operation', acl.operation), ...option('--host', acl.host), ...(acl.permission === 'Deny' ? ['--deny'] : []),
  ]]
}

/**
 * The resources of an ACL in words, and the name that follows them.
 * @param {Acl} acl
 */
export function resourceOf({ resource_type: type, pattern_type: pattern, name }) {
  const kind = (RESOURCES[type]?.label ?? type).toLowerCase()
  if (type === 'Cluster') return ['the cluster', '']
  return pattern === 'Prefixed' ? [`${kind}s that begin with `, printable(name)] : name === '*' ? [`all ${kind}s`, ''] : [`${kind} `, printable(name)]
}

/** @param {Acl} acl */
const inWords = (acl) =>
  `${acl.permission} ${printable(acl.principal)} ${acl.operation} on ${resourceOf(acl).join('')}${['', '*'].includes(acl.host) ? '' : ` from ${printable(acl.host)}`}`

/**
 * @param {Maybe<string>} principal
 * @returns {Action}
 */
export function addAcls(principal) {
  const user = textInput({ required: true, value: principal && shortPrincipal(principal, 'User') })
  const [permission, host] = [choice([['Allow'], ['Deny']]), textInput({ placeholder: 'Any' })]
  const type = choice(Object.entries(RESOURCES).map(([value, { label }]) => [value, label]))
  const [resource, prefix] = [textInput({ required: true }), tick('The name is a prefix')]
  const names = new Set([...RESOURCES.Topic.operations.slice(0, -1), ...RESOURCES.Cluster.operations])
  const operations = [...names].map((operation) => ({ operation, ...tick(operation) }))
  function acl() {
    resource.disabled = prefix.element.hidden = type.value === 'Cluster'
    for (const one of operations) one.element.hidden = !RESOURCES[type.value].operations.includes(one.operation)
    const chosen = operations.filter((one) => one.input.checked && !one.element.hidden).map((one) => one.operation)
    operations.at(-1)?.input.setCustomValidity(chosen.length > 0 ? '' : 'Choose at least one operation.')
    return {
      permission: permission.value,
      principal: user.value.trim(),
      operation: chosen.join(),
      resource_type: type.value,
      pattern_type: prefix.input.checked && !resource.disabled ? 'Prefixed' : 'Literal',
      name: resource.disabled ? '' : resource.value.trim(),
      host: host.value.trim(),
    }
  }
  const request = () => ({ acls: acl().operation.split(',').map((operation) => ({ ...acl(), operation })) })
  return {
    title: 'Add ACLs',
    label: 'Add',
    fields: [side(labelled('User', user, '* is everyone, and Group:NAME a group of users.'), labelled('Permission', permission)),
      side(labelled('Resource', type), labelled('Name', resource, '* is all of them.')), prefix.element,
      h('fieldset', { class: 'ticks' }, h('legend', {}, 'Operations'), operations.map((one) => one.element)),
      labelled('Host', host, 'An IP address or a CIDR range.')],
    command: () => aclCommand('add', acl()),
    async review() {
      /** @type {AclReview} */
      const { duplicates, warnings } = await act('preview-acls', request())
      const existing = duplicates.map(inWords).join('; ')
      if (duplicates.length === request().acls.length) throw new ApiError({ code: 'conflict', message: `this exists already: ${existing}`, next: '' })
      const notes = [...warnings.map((text) => `${sentence(printable(text))}.`), ...(existing ? [`This exists already: ${existing}.`] : [])]
      const isDeny = permission.value === 'Deny'
      return (isDeny || notes.length > 0)
        && [notice('warn', h('strong', {}, `${inWords(acl())}? `), isDeny && risk('add-deny')), notes.map((text) => h('p', {}, text))]
    },
    async run() {
      /** @type {AclReview} */
      const { duplicates } = await act('add-acls', request())
      toast(`Added ${counted(request().acls.length - duplicates.length, 'ACL')}.`, duplicates.length > 0 && ` ${duplicates.length} existed already.`)
    },
  }
}

/**
 * @param {Acl} acl
 * @returns {Action}
 */
export const removeAcl = (acl) => ({
  title: 'Remove this ACL?',
  label: 'Remove',
  isDestructive: true,
  fields: [h('p', {}, h('strong', {}, inWords(acl))),
    h('p', {}, acl.permission === 'Deny' ? risk('remove-deny') : risk('remove-allow'))],
  command: () => aclCommand('remove', acl),
  async run() {
    await act('remove-acls', { acls: [acl] })
    toast('Removed the ACL.')
  },
})

/** Each quota with its label, and a hint for its limit. */
const QUOTAS = [
  ['producer_byte_rate', 'Produced bytes', 'Bytes a second, such as 500K or 10MiB.'],
  ['consumer_byte_rate', 'Consumed bytes', 'Bytes a second, such as 500K or 10MiB.'],
  ['request_percentage', 'Request time', 'Percent of one thread.'],
  ['controller_mutation_rate', 'Partition changes', 'Partitions created or deleted a second.'],
  ['connection_creation_rate', 'New connections', 'Connections a second.'],
]

export const missingForQuotas = () => (mayOnCluster('AlterConfigs') ? null : 'AlterConfigs on the cluster')

/** @param {Quota['entity']} entity */
const entityFlags = (entity) => Object.entries(entity).flatMap(([kind, holder]) => (holder === null ? [`--default-${kind}`] : option(`--${kind}`, holder)))

/**
 * Sets a quota of a user, a client id, both, or an address.
 * @param {{ user?: Maybe<string>, clientId?: Maybe<string> }} client
 * @returns {Action}
 */
export function setQuota(client) {
  const user = textInput({ value: client.user?.replace(/^User:/, '') ?? null, placeholder: 'Any' })
  const clientId = textInput({ value: client.clientId ?? null, placeholder: 'Any' })
  const address = textInput({ required: true })
  const kind = choice(QUOTAS)
  const limit = textInput({ required: true })
  const clients = side(labelled('User', user), labelled('Client id', clientId))
  const addresses = labelled('Address', address)
  const hint = h('span')
  // An input drops line breaks, so an id that was not edited is taken as it came.
  const initialId = clientId.value
  function entity() {
    const isForAddress = kind.value === 'connection_creation_rate'
    clients.hidden = isForAddress
    addresses.hidden = address.disabled = !isForAddress
    hint.textContent = `${QUOTAS[kind.selectedIndex][2]} It applies on each node.`
    const id = clientId.value === initialId ? client.clientId ?? '' : clientId.value
    const parts = isForAddress ? [['ip', address.value.trim()]] : [['user', user.value.trim()], ['client-id', id]]
    return Object.fromEntries(parts.filter(([, holder]) => holder))
  }
  return {
    title: 'Set a quota',
    label: 'Save',
    fields: [clients, addresses, side(labelled('Quota', kind), labelled('Limit', limit, hint))],
    command: () => [['quota', 'set'], [`${kind.value}=${limit.value.trim() || 'N'}`], entityFlags(entity())],
    async run() {
      await act('set-quota', { entity: entity(), quota: kind.value, value: limit.value.trim() })
      toast('Set the quota.')
    },
  }
}

/**
 * The button that sets a quota for a client.
 * @param {View} view
 * @param {{ user?: Maybe<string>, clientId?: Maybe<string> }} client
 */
export const quotaButton = (view, client) => actionButton(view, 'Set quota', missingForQuotas(), () => setQuota(client))

/**
 * @param {Quota} quota
 * @returns {Action}
 */
export const removeQuota = ({ entity, quota }) => ({
  title: 'Remove this quota?',
  label: 'Remove',
  isDestructive: true,
  fields: h('p', {}, h('strong', {}, quota), ' then no longer limits ',
    Object.entries(entity).reverse().map(([kind, holder]) => (holder === null ? `each ${kind}` : `${kind} ${printable(holder)}`)).join(' with '), '.'),
  command: () => [['quota', 'remove'], [quota], entityFlags(entity)],
  async run() {
    await act('remove-quota', { entity, quota })
    toast('Removed the quota.')
  },
})

// Shows the server's sentences, with commands that run as they are and with links to the manual.

/** @import { Child, Maybe } from './types' */
import { shellLine } from './caller.js'
import { h } from './dom.js'
import { printable, withQuery } from './format.js'

/** These work on a node's own files, and take no address. */
const LOCAL_COMMAND = /^purlin (node (init|join|start|container|ca|recover|separate|confirm-move)|config|context|dev|log|torture)\b/
const NOTABLE = /(`[^`]+`|\bdocs\/(?:operating|reference|securing|using)\/[A-Z_]+\.md(?:#[\w-]+)?|\band \d+ more\b)/

/**
 * A command that the server wrote, with the options that reach this cluster as the caller.
 * @param {string} command
 */
export function connected(command) {
  const connects = /^purlin [a-z]/.test(command) && !LOCAL_COMMAND.test(command) && !/ (-b|--bootstrap)\b/.test(command)
  if (!connects) return command
  // Options go before a `--` that is a word of its own, and not part of a quoted name.
  const words = [...command.matchAll(/(?:'[^']*'|"[^"]*"|\\.|[^ ])+/g)]
  const end = words.find(([word]) => word === '--')?.index ?? command.length + 1
  return command.slice(0, end - 1) + shellLine([[]]).slice('purlin'.length) + command.slice(end - 1)
}

/**
 * The address of a page of the built-in manual.
 * @param {string} path such as `operating/MONITORING.md#health`
 */
export function manualHref(path) {
  const [page, section] = path.split('#')
  return withQuery(`#/manual/${page.replace(/\.md$/, '')}`, { section })
}

/**
 * @param {string} text
 * @param {Maybe<string>} [listHref] the page that has the rest of a list which the text cuts short
 * @returns {Child}
 */
export function prose(text, listHref) {
  return printable(text).split(NOTABLE).map((part, index) => {
    if (index % 2 === 0) return part
    if (part.startsWith('`')) return h('code', {}, connected(part.slice(1, -1)))
    if (part.startsWith('docs/')) return h('a', { href: manualHref(part.slice('docs/'.length)) }, part)
    return listHref ? h('a', { href: listHref }, part) : part
  })
}

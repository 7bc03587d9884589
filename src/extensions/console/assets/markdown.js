// Turns the Markdown that the manual uses into elements. HTML in it stays text.

/** @import { Child, Maybe } from './types' */
import { h } from './dom.js'

/** Gives the address for a link's target, or null if it leads nowhere here. @typedef {(target: string) => Maybe<string>} Resolve */

const SPAN = /(?<ticks>`+)(?<code>.+?)\k<ticks>(?!`)|!?\[(?<label>(?:`[^`]*`|[^\]`])+)\]\((?<target>[^)\s]+)\)|\*\*(?<bold>.+?)\*\*|(?<![\w*])\*(?<italic>\w[^*]*)\*|<(?<url>https?:[^>\s]+)>|\\(?<escaped>[^\w\s])/g
const ITEM = /^([-*]|\d+\.) +/
const BLOCK_START = /^(#+ |```|\||<!--|([-*]|\d+\.) )/

/**
 * @param {string} text
 * @param {Resolve} resolve
 * @returns {Child[]}
 */
function inline(text, resolve) {
  const parts = []
  let end = 0
  for (const match of text.matchAll(SPAN)) {
    const { code, label, target, bold, italic, url, escaped } = match.groups ?? {}
    parts.push(text.slice(end, match.index))
    end = match.index + match[0].length
    if (code) parts.push(h('code', {}, code.trim()))
    else if (bold) parts.push(h('strong', {}, inline(bold, resolve)))
    else if (italic) parts.push(h('em', {}, inline(italic, resolve)))
    else if (url) parts.push(h('a', { href: url }, url))
    else if (escaped) parts.push(escaped)
    else if (!match[0].startsWith('!')) {
      const href = resolve(target)
      parts.push(h(href ? 'a' : 'span', { href }, inline(label, resolve)))
    }
  }
  return [parts, text.slice(end)]
}

/**
 * The name by which links refer to a heading.
 * @param {string} heading
 */
const anchor = (heading) => heading.toLowerCase().replace(/[^\p{L}\p{N} _-]/gu, '').replaceAll(' ', '-')

/**
 * @param {string[]} lines
 * @param {Resolve} resolve
 */
function table([head, , ...rows], resolve) {
  /** @type {(tag: 'th' | 'td', line: string) => Child} */
  const row = (tag, line) => h('tr', {}, line.trim().split(/(?<!\\)\|/).slice(1, -1)
    .map((cell) => h(tag, {}, inline(cell.trim().replaceAll('\\|', '|'), resolve))))
  return h('div', { class: 'scroll' }, h('table', {}, h('thead', {}, row('th', head)), h('tbody', {}, rows.map((line) => row('td', line)))))
}

/**
 * @param {string} text
 * @param {Resolve} resolve
 * @returns {Child[]}
 */
export function markdown(text, resolve) {
  const lines = text.split('\n')
  /** Takes the next lines, for as long as they pass the test. @param {(line: string) => boolean} test */
  const takeWhile = (test) => {
    const end = lines.findIndex((line) => !test(line))
    return lines.splice(0, end < 0 ? lines.length : end)
  }
  /** @type {Child[]} */
  const blocks = []
  for (let line = lines.shift(); line !== undefined; line = lines.shift()) {
    const heading = /^(#+) (.*)/.exec(line)
    if (heading) {
      blocks.push(h(heading[1].length > 2 ? 'h3' : 'h2', { 'data-section': anchor(heading[2]) }, inline(heading[2], resolve)))
    } else if (line.startsWith('```')) {
      blocks.push(h('pre', {}, takeWhile((next) => !next.startsWith('```')).join('\n')))
      lines.shift()
    } else if (line.startsWith('|')) {
      blocks.push(table([line, ...takeWhile((next) => next.startsWith('|'))], resolve))
    } else if (ITEM.test(line)) {
      const isNumbered = /^\d/.test(line)
      const list = h(isNumbered ? 'ol' : 'ul', { start: isNumbered && parseInt(line) })
      for (lines.unshift(line); ITEM.test(lines[0] ?? '');) {
        const [first] = lines.splice(0, 1)
        const indent = new RegExp(`^ {0,${ITEM.exec(first)?.[0].length}}`)
        const rest = takeWhile((next) => next === '' || next.startsWith(' ')).map((next) => next.replace(indent, ''))
        list.append(h('li', {}, markdown([first.replace(ITEM, ''), ...rest].join('\n'), resolve)))
      }
      blocks.push(list)
    } else if (line.trim() !== '' && !line.startsWith('<!--')) {
      blocks.push(h('p', {}, inline([line, ...takeWhile((next) => next.trim() !== '' && !BLOCK_START.test(next))].join(' '), resolve)))
    }
  }
  return blocks
}

// Builds and updates elements. Strings only ever become text nodes or attribute values.

/** @import { Child } from './types' */

/**
 * @param {Child} child
 * @returns {Node[]}
 */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes)
  if (child === null || child === undefined || child === false) return []
  return [child instanceof Node ? child : document.createTextNode(String(child))]
}

/**
 * An element. `style` takes CSS text, and a function becomes an event handler property.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, string | number | boolean | null | undefined | ((event: Event) => void)>} attributes
 * @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag)
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') Object.assign(element, { [name]: value })
    else if (value !== null && value !== undefined && value !== false) {
      setAttribute(element, name, value === true ? '' : String(value))
    }
  }
  for (const node of nodes(children)) element.append(node)
  return element
}

/**
 * The content security policy allows styles through the object model only.
 * @param {Element} element
 * @param {string} name
 * @param {string} value
 */
function setAttribute(element, name, value) {
  if (name === 'style' && element instanceof HTMLElement) element.style.cssText = value
  else element.setAttribute(name, value)
}

/**
 * Gives `parent` these children. Elements are reused, so focus and selection survive a refresh.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function update(parent, ...children) {
  const wanted = nodes(children)
  const present = [...parent.childNodes]
  for (const extra of present.slice(wanted.length)) extra.remove()
  wanted.forEach((node, index) => {
    const old = present[index]
    if (!old) parent.append(node)
    else if (old.nodeName !== node.nodeName) old.replaceWith(node)
    else if (old instanceof Element && node instanceof Element) patch(old, node)
    else if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue
  })
}

/**
 * @param {Element} old
 * @param {Element} fresh
 */
function patch(old, fresh) {
  for (const name of old.getAttributeNames()) {
    if (!fresh.hasAttribute(name)) old.removeAttribute(name)
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value)
  }
  if (old instanceof HTMLElement && fresh instanceof HTMLElement) old.onclick = fresh.onclick
  update(old, [...fresh.childNodes])
}

const ICONS = {
  overview: 'M3 12h4l3-7 4 14 3-7h4',
  nodes: 'M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01',
  replicas: 'M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z',
  top: 'M5 20V4M12 20V10M19 20v-5',
  clients: 'M5 5h14v10H5zM2.5 19h19',
  slow: 'M12 21a8 8 0 1 0 0-16 8 8 0 0 0 0 16M12 9v4l2.5 2M9.5 2h5',
  events: 'M5 21V4h13l-3 4.5 3 4.5H5',
  topics: 'M4 6h16M4 12h16M4 18h10',
  groups: 'M9 11a3.5 3.5 0 1 0 0-7 3.5 3.5 0 0 0 0 7M3 20c0-7 12-7 12 0M16 4.5c4 1 4 5.5 0 6.5M18 15c2 1 3 2.5 3 5',
  'share-groups': 'M3 12h7M10 12c4 0 3-7 7-7h4M10 12h11M10 12c4 0 3 7 7 7h4',
  schemas: 'M9 4C6 4 7 7 6.5 10 6 11.5 5 12 4 12c1 0 2 .5 2.5 2C7 17 6 20 9 20M15 4c3 0 2 3 2.5 6 .5 1.5 1.5 2 2.5 2-1 0-2 .5-2.5 2-.5 3 .5 6-2.5 6',
  transactions: 'M4 8h15l-4-4M20 16H5l4 4',
  mirrors: 'M12 3v18M8 7l-5 5 5 5zM16 7l5 5-5 5z',
  connectors: 'M9 3v5M15 3v5M6 8h12v4a6 6 0 0 1-12 0zM12 18v3',
  users: 'M12 12a4 4 0 1 0 0-8 4 4 0 0 0 0 8M4.5 20c1-7 14-7 15 0',
  acls: 'M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4',
  quotas: 'M5 19a9 9 0 1 1 14 0M12 14l4-5',
  configs: 'M4 7h9M17 7h3M4 17h3M11 17h9M13 4.5v5h4v-5zM7 14.5v5h4v-5z',
  lock: 'M6 11h12v9H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3',
  good: 'M5 12.5l4.5 4.5L19 7.5',
  warn: 'M12 6v7M12 18h.01',
  bad: 'M7 7l10 10M17 7L7 17',
  copy: 'M9 9h11v11H9zM5 15H4V4h11v1',
  theme: 'M20 14.5A8 8 0 0 1 9.5 4a8.3 8.3 0 1 0 10.5 10.5',
  search: 'M11 17a6 6 0 1 0 0-12 6 6 0 0 0 0 12M20 20l-4.5-4.5',
  chevron: 'M9 6l6 6-6 6',
}

/** @param {keyof typeof ICONS} name */
export function icon(name) {
  const space = 'http://www.w3.org/2000/svg'
  const svg = document.createElementNS(space, 'svg')
  svg.setAttribute('viewBox', '0 0 24 24')
  svg.setAttribute('class', 'icon')
  svg.setAttribute('aria-hidden', 'true')
  svg.appendChild(document.createElementNS(space, 'path')).setAttribute('d', ICONS[name])
  return svg
}

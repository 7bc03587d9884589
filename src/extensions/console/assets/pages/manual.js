// A page of the manual, which is built into the node so that it is there during an outage.

/** @import { Page, View } from '../types' */
import { manualPage as fetchPage } from '../api.js'
import { h } from '../dom.js'
import { markdown } from '../markdown.js'
import { manualHref } from '../prose.js'

/**
 * @param {View} view
 * @param {string} path such as `operating/MONITORING`
 * @returns {Page}
 */
export function manualPage(view, path) {
  const article = h('article', { class: 'card manual' })

  /** Pages for contributors and the files beside the manual are not built in. @param {string} target */
  function resolve(target) {
    if (/^https?:/.test(target)) return target
    const { pathname, hash } = new URL(target, `http://manual/docs/${path}.md`)
    const page = /^\/docs\/((?:operating|reference|securing|using)\/\w+\.md)$/.exec(pathname)
    return page && manualHref(page[1] + hash)
  }

  return {
    title: 'Manual',
    command: () => [['help']],
    body: article,
    async load() {
      if (article.hasChildNodes()) return
      article.replaceChildren(h('div', {}, markdown(await fetchPage(path, view.closed), resolve)))
      const section = article.querySelector(`[data-section="${CSS.escape(view.query.get('section') ?? '')}"]`)
      section?.classList.add('target')
      // The frame removes its spinner first, which moves the text.
      requestAnimationFrame(() => section?.scrollIntoView())
    },
    pause: () => null,
  }
}

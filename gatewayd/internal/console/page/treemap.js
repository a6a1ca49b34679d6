// A nested treemap, laid out as in "Squarified Treemaps" by Bruls, Huizing and van Wijk.
// A tile is { label, note, title, href, weight, isRest, children }.

import { el, fill } from './dom.js'
import { sum } from './format.js'

const hues = [255, 175, 70, 320, 215, 25, 135, 290]

// Lengths in pixels.
const headerHeight = 26
const inset = 3
const nestedSideMin = 90
const labelWidthMin = 48
const visibleSideMin = 3

const weightOf = tiles => sum(tiles.map(tile => tile.weight))

export function treemap(tiles) {
  const map = el('div.treemap')
  new ResizeObserver(() => fill(map, draw(tiles, { left: 0, top: 0, width: map.clientWidth, height: map.clientHeight }))).observe(map)
  return map
}

// layout returns pairs of a tile and its box. It cuts strips off the free box, each with the most nearly square tiles.
function layout(tiles, box) {
  const waiting = tiles.filter(tile => tile.weight > 0).sort((a, b) => b.weight - a.weight)
  const scale = box.width * box.height / weightOf(waiting)
  const free = { ...box }
  const placed = []
  while (waiting.length) {
    const [along, length, across, depth] = free.width > free.height ? ['top', 'height', 'left', 'width'] : ['left', 'width', 'top', 'height']
    const thickness = strip => weightOf(strip) * scale / free[length]
    const worstRatio = strip => Math.max(strip[0].weight * scale / thickness(strip) ** 2, thickness(strip) ** 2 / (strip.at(-1).weight * scale))
    const strip = [waiting.shift()]
    while (waiting.length && worstRatio([...strip, waiting[0]]) <= worstRatio(strip)) strip.push(waiting.shift())
    let offset = free[along]
    for (const tile of strip) {
      const extent = tile.weight * scale / thickness(strip)
      placed.push([tile, { [along]: offset, [length]: extent, [across]: free[across], [depth]: thickness(strip) }])
      offset += extent
    }
    free[across] += thickness(strip)
    free[depth] -= thickness(strip)
  }
  return placed
}

// draw returns the links of the tiles and their descendants. A tile passes on its hue, unless it fills most of the box.
function draw(tiles, bounds, parentHue) {
  return layout(tiles, bounds).map(([tile, box], i) => {
    const side = Math.min(box.width, box.height)
    if (side < visibleSideMin) return null
    const hue = parentHue ?? hues[i % hues.length]
    if (!tile.children.length || side < nestedSideMin) return tileLink(tile.isRest ? 'a.neutral' : 'a', tile, box, hue)
    const dominates = parentHue === undefined && tile.weight > weightOf(tiles) * 0.75
    const inner = { left: box.left + inset, top: box.top + headerHeight, width: box.width - 2 * inset, height: box.height - headerHeight - inset }
    return [tileLink(dominates ? 'a.parent.neutral' : 'a.parent', tile, box, hue), draw(tile.children, inner, dominates ? undefined : hue)]
  })
}

function tileLink(selector, tile, box, hue) {
  const labeled = box.width >= labelWidthMin && box.height >= headerHeight
  const element = el(selector, { href: tile.href, title: tile.title, ariaLabel: tile.title, tabIndex: labeled ? 0 : -1 },
    labeled && [el('strong', tile.label), box.height >= 2 * headerHeight && el('span', tile.note)])
  for (const [name, pixels] of Object.entries(box)) element.style[name] = `${pixels}px`
  element.style.setProperty('--hue', hue)
  return element
}

// Element builders. Strings always become text nodes; the page never parses markup.

export const byID = id => document.getElementById(id)

const present = children => children.flat(Infinity).filter(Boolean)

// el('p#id.soft', { title: 'property' }, 'text') builds an element. Arrays are flattened, and falsy children are skipped.
export function el(selector, ...children) {
  const [head, ...classes] = selector.split('.')
  const [tag, id] = head.split('#')
  const element = document.createElement(tag)
  if (id) element.id = id
  element.classList.add(...classes)
  if (children[0]?.constructor === Object) Object.assign(element, children.shift())
  for (const child of present(children)) element.append(child)
  return element
}

export function svg(tag, attributes, ...children) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag)
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value)
  element.append(...children)
  return element
}

export const link = (href, ...children) => el('a', { href }, ...children)

// fill replaces the children. If a link had the keyboard focus, the new link with the same text receives it.
export function fill(parent, ...children) {
  const focused = parent.querySelector('a:focus')
  parent.replaceChildren(...present(children))
  if (focused) [...parent.querySelectorAll('a')].find(a => a.textContent === focused.textContent)?.focus({ preventScroll: true })
}

// refill is fill for periodic updates. It leaves the content alone while the user selects or clicks in it.
export function refill(parent, ...children) {
  const selection = getSelection()
  const inUse = parent.matches(':active') || !selection.isCollapsed && parent.contains(selection.anchorNode)
  if (!inUse) fill(parent, ...children)
}

// restartable returns a function that aborts its previous signal and returns a new signal, which also follows parents.
export function restartable(...parents) {
  let controller
  return () => {
    controller?.abort()
    controller = new AbortController()
    return AbortSignal.any([controller.signal, ...parents])
  }
}

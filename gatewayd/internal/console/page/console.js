// The entry point: shows the view that the address names, or the sign-in form.
//
// A view is a function (root, params, signal) that fills root and stops its work when signal aborts. It may return a
// function that receives the next params, and returns true if it has applied them without a rebuild of the view.

import { current } from './address.js'
import { session, signIn } from './api.js'
import { status, watchCluster } from './cluster.js'
import { byID, el, fill, link, restartable } from './dom.js'
import { keysView } from './keys.js'
import { leasesView } from './leases.js'
import { loadView } from './load.js'
import { overviewView } from './overview.js'
import { fromBytes, visible } from './text.js'
import { usersView } from './users.js'
import { resumeWrite, suspendWrite } from './write.js'

const views = new Map(Object.entries({ overview: overviewView, keys: keysView, load: loadView, leases: leasesView, users: usersView }))
const restartView = restartable()
const restartCluster = restartable()
let shown = {}

function unknownView(root) {
  root.append(el('p.notice', 'This address does not exist. ', link('#/overview', 'Open the overview')))
}

function navigate() {
  if (byID('main').hidden) return
  const { view, params } = current()
  if (view !== shown.view || !shown.apply?.(params)) {
    const root = el('div.stack')
    byID('main').replaceChildren(root)
    shown = { view, apply: (views.get(view) ?? unknownView)(root, params, restartView()) }
    if (document.activeElement === document.body) byID('main').focus({ preventScroll: true })
    scrollTo(0, 0)
  }
  for (const tab of byID('views').children) {
    tab.ariaCurrent = tab.hash === `#/${view}` ? 'page' : null
    if (tab.ariaCurrent) document.title = `${tab.textContent} · Quartet`
  }
}

function showSignIn(signingIn) {
  const { token, user } = sessionStorage
  byID('sign-in').hidden = !signingIn
  for (const id of ['main', 'views', 'state']) byID(id).hidden = signingIn
  byID('sign-out').hidden = !token
  fill(byID('user'), token && [el('span.wide-only', 'Signed in as '), el('strong', visible(fromBytes(user)))])
}

// limitViews hides the views that require the role root from other users, and leads these users to their keys.
function limitViews() {
  const limited = status.error?.status === 403
  for (const tab of byID('views').querySelectorAll('[data-root]')) {
    tab.hidden = limited
    if (limited && tab.hash === `#/${current().view}`) location.replace('#/keys')
  }
}

function start() {
  showSignIn(false)
  watchCluster(restartCluster())
  navigate()
  resumeWrite()
}

function signOut() {
  suspendWrite()
  sessionStorage.clear()
  restartView()
  restartCluster()
  shown = {}
  byID('main').replaceChildren()
  showSignIn(true)
  byID('sign-in').elements.Name.focus()
}

byID('sign-in').onsubmit = async event => {
  event.preventDefault()
  byID('refused').textContent = ''
  try {
    await signIn(Object.fromEntries(new FormData(event.target)))
    event.target.reset()
    start()
  } catch (err) {
    byID('refused').textContent = err.message
  }
}
byID('sign-out').onclick = () => session.dispatchEvent(new Event('end'))
session.addEventListener('end', signOut)
status.addEventListener('change', limitViews)
addEventListener('hashchange', navigate)
start()

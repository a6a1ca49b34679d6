// Users, their roles, and the roles' permissions.

import { address } from './address.js'
import { get } from './api.js'
import { el } from './dom.js'
import { count, number } from './format.js'
import { rangeText, toBytes, visible } from './text.js'
import { card, fillLater, heading, searchForm, table } from './widgets.js'

const permissionNames = ['read', 'write', 'read, write'] // by authpb.Permission.Type

const searchAddress = search => address('users', { search })

export function usersView(root, { search = '' }, signal) {
  const content = el('div.stack')
  root.append(heading('Users and roles', '', searchForm('Search by name', search, searchAddress)), content)
  fillLater(content, signal, get('access', { search, user: sessionStorage.user }, signal).then(accessCards))
}

function accessCards(page) {
  return [
    !page.Enabled && el('p.notice.warn', 'Authentication is disabled. Every client may read and write all keys.'),
    page.Restricted && el('p.notice', 'This is your account. The list of all users requires the root role.'),
    el('div.grid.halves',
      listCard('user', page.UserCount, ['User', 'Roles'], page.Users.map(userRow)),
      listCard('role', page.RoleCount, ['Role', 'Permissions'], page.Roles.map(roleRow))),
  ]
}

function listCard(noun, total, columns, rows) {
  return card(`${noun}s`, count(total, noun), table(columns, rows, `No ${noun}s found.`),
    total > rows.length && el('p.soft', `and ${number(total - rows.length)} more; search by name to find them`))
}

function userRow({ Name, Roles }) {
  const badge = role => [el('a.badge.accent', { href: searchAddress(toBytes(role)) }, visible(role)), ' ']
  return [visible(Name), Roles?.map(badge) ?? el('span.soft', 'none')]
}

function roleRow({ Name, Permissions }) {
  const line = ({ permType = 0, key = '', range_end = '' }) =>
    el('div.toolbar', el('span.key', rangeText(atob(key), atob(range_end))), el('span.badge', permissionNames[permType]))
  return [visible(Name), Permissions?.map(line) ?? el('span.soft', 'none')]
}

// Package dirlock keeps a second process out of a directory, without a file in it.
package dirlock

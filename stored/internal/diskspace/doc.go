// Package diskspace reports the free space of the file system that holds a directory.
package diskspace

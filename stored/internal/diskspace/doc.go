// Package diskspace reports the free space of the file system that holds a directory, and
// releases the space of parts of files.
package diskspace

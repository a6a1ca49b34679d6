// Package objects stores named, immutable byte strings in a directory or in an S3-compatible bucket.
//
// Both implementations give the same guarantees:
//
//  1. An object is whole or absent, even after a crash. It is durable when Put returns.
//  2. A listing is in byte order of the full names. A listing that is incomplete ends with an error.
//  3. An error wraps fs.ErrNotExist only if Get finds no such object. A missing directory or bucket is a different error.
//  4. Memory use does not depend on the number of objects, except that a listing holds one directory per level.
//
// A name consists of elements that are separated by slashes. No element is empty, "." or "..". A directory cannot hold
// both "a" and "a/b", so callers must not use a name as the parent of another name.
package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/url"
	"slices"
	"strings"
)

// Object describes a stored object.
type Object struct {
	Name string
	Size int64
}

// Store is a directory or a prefix of a bucket. It is safe for concurrent use.
type Store interface {
	// Put creates or replaces an object with the whole content of r, which must be size bytes long. Put rewinds r first.
	// After an error, the object has either its previous or its new content.
	Put(ctx context.Context, name string, r io.ReadSeeker, size int64) error
	// Get opens an object. The error wraps fs.ErrNotExist if the object is missing. Reads fail after ctx ends.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List yields the objects whose names begin with prefix and sort after startAfter. An error is the last item.
	// Objects that are written or deleted during the listing may or may not appear.
	List(ctx context.Context, prefix, startAfter string) iter.Seq2[Object, error]
	// Delete removes an object. A missing object is not an error.
	Delete(ctx context.Context, name string) error
}

// ErrNoDirectory reports that the root of a directory store is missing. Put creates the root.
var ErrNoDirectory = errors.New("directory does not exist")

// Open returns the store at a location, which is a path, file:///path or s3://bucket/prefix. Open creates nothing and
// does not contact the server. docs/reference/backup.md describes the query parameters of an S3 URL.
//
// Errors never quote a URL, because a URL that is refused may contain a secret.
func Open(location string) (Store, error) {
	if location == "" {
		return nil, errors.New("the location is empty; use a path, file:///path or s3://bucket/prefix")
	}
	scheme, _, found := strings.Cut(location, ":/")
	if !found || strings.Contains(scheme, "/") {
		return openDirectory(location)
	}
	u, err := url.Parse(location)
	if err != nil || u.User != nil {
		if strings.Contains(location, "@") {
			return nil, errCredentialsInURL
		}
		return nil, errors.New("the URL is malformed; use a path, file:///path or s3://bucket/prefix")
	}
	switch u.Scheme {
	case "file":
		if (u.Host != "" && u.Host != "localhost") || u.Path == "" || u.RawQuery != "" || u.Fragment != "" {
			return nil, errors.New("a file URL must have the form file:///absolute/path")
		}
		return openDirectory(u.Path)
	case "s3":
		return openBucket(u)
	}
	return nil, fmt.Errorf("the URL scheme %q is not supported; use a path, file:///path or s3://bucket/prefix", u.Scheme)
}

var errCredentialsInURL = errors.New("the URL must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")

func checkName(name string) error {
	if !fs.ValidPath(name) || name == "." || strings.ContainsRune(name, 0) || slices.ContainsFunc(strings.Split(name, "/"), reserved) {
		return fmt.Errorf("invalid object name %q", name)
	}
	return nil
}

// reserved reports whether a directory entry is never an object. The root of a mounted volume often has a lost+found
// directory that only the superuser can read.
func reserved(element string) bool {
	return strings.HasPrefix(element, tempPrefix) || element == "lost+found"
}

// rewind checks that r holds exactly size bytes, and seeks to its start.
func rewind(r io.Seeker, size int64) error {
	actual, err := r.Seek(0, io.SeekEnd)
	if err != nil {
		return err
	}
	if actual != size {
		return fmt.Errorf("the content has %d bytes, expected %d", actual, size)
	}
	_, err = r.Seek(0, io.SeekStart)
	return err
}

// contextReader fails after its context ends.
type contextReader struct {
	ctx context.Context
	io.ReadCloser
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.ReadCloser.Read(p)
}

// listing turns a function that visits objects into the iterator of Store.List. The function must return when visit
// returns an error.
func listing(ctx context.Context, location string, walk func(visit func(Object) error) error) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		err := walk(func(o Object) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			if !yield(o, nil) {
				return errStopped
			}
			return nil
		})
		if err == nil {
			// The S3 client ends a listing without an error when the context ends.
			err = ctx.Err()
		}
		if err != nil && !errors.Is(err, errStopped) {
			yield(Object{}, fmt.Errorf("list %s: %w", location, err))
		}
	}
}

var errStopped = errors.New("the caller stopped the listing")

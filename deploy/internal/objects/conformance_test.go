package objects

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/quartet-kv/quartet/deploy/internal/objects/objectstest"
)

const testPartBytes = 64 << 10

// eachStore runs a test on an empty store of each kind.
func eachStore(t *testing.T, test func(*testing.T, Store)) {
	t.Run("directory", func(t *testing.T) { test(t, open(t, t.TempDir())) })
	t.Run("s3", func(t *testing.T) {
		b, server := newBucket(t)
		server.SetPageSize(2)
		put(t, open(t, strings.Replace(server.URL, "/quartet?", "/quartet2?", 1)), "neighbor", "")
		test(t, b)
	})
	for _, kind := range objectstest.BucketKinds {
		t.Run("versitygw "+string(kind), func(t *testing.T) { test(t, open(t, objectstest.Versity(t, kind).URL)) })
	}
}

func open(t *testing.T, location string) Store {
	t.Helper()
	s, err := Open(location)
	must(t, err)
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(ctx context.Context, s Store, name, content string) error {
	return s.Put(ctx, name, strings.NewReader(content), int64(len(content)))
}

func put(t *testing.T, s Store, name, content string) {
	t.Helper()
	must(t, write(t.Context(), s, name, content))
}

func read(ctx context.Context, s Store, name string) (string, error) {
	r, err := s.Get(ctx, name)
	if err != nil {
		return "", err
	}
	defer r.Close()
	content, err := io.ReadAll(r)
	return string(content), err
}

func expectContent(t *testing.T, s Store, name, want string) {
	t.Helper()
	if got, err := read(t.Context(), s, name); err != nil || got != want {
		t.Fatalf("%s: got %d bytes (%.20q) and error %v, want %d bytes (%.20q)", name, len(got), got, err, len(want), want)
	}
}

func list(ctx context.Context, s Store, prefix, startAfter string) (all []Object, _ error) {
	for o, err := range s.List(ctx, prefix, startAfter) {
		if err != nil {
			return all, err
		}
		all = append(all, o)
	}
	return all, nil
}

func expectList(t *testing.T, s Store, prefix, startAfter string, want ...Object) {
	t.Helper()
	if got, err := list(t.Context(), s, prefix, startAfter); err != nil || !slices.Equal(got, want) {
		t.Fatalf("List(%q, %q) = %v, %v; want %v", prefix, startAfter, got, err, want)
	}
}

// eachCall calls every method of the store on the object "a".
func eachCall(ctx context.Context, s Store) map[string]error {
	_, getErr := read(ctx, s, "a")
	_, listErr := list(ctx, s, "", "")
	return map[string]error{"Get": getErr, "List": listErr, "Delete": s.Delete(ctx, "a"), "Put": write(ctx, s, "a", "new")}
}

func randomContent(size int) string {
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	return string(content)
}

// hookedReader calls hook before each read that starts at or after an offset.
type hookedReader struct {
	io.ReadSeeker
	offset int64
	hook   func() error
}

func (r hookedReader) Read(p []byte) (int, error) {
	if position, _ := r.Seek(0, io.SeekCurrent); position >= r.offset {
		if err := r.hook(); err != nil {
			return 0, err
		}
	}
	return r.ReadSeeker.Read(p)
}

func TestPutReplacesAndDeleteRemoves(t *testing.T) {
	eachStore(t, func(t *testing.T, s Store) {
		for _, size := range []int{3, 0, testPartBytes, testPartBytes + 1, 3 * testPartBytes, 1} {
			content := randomContent(size)
			r := strings.NewReader(content)
			_, _ = r.Seek(0, io.SeekEnd) // A caller that retries does not rewind.
			must(t, s.Put(t.Context(), "a/b/c", r, int64(size)))
			expectContent(t, s, "a/b/c", content)
			expectList(t, s, "", "", Object{"a/b/c", int64(size)})
		}
		for _, name := range []string{"other", "a/b", "a/b/c/d", "a/b/c"} {
			if name == "a/b" && strings.Contains(t.Name(), "versitygw") {
				continue // With versioning, this server fails to delete a parent's name, which callers must not use.
			}
			expectList(t, s, "", "", Object{"a/b/c", 1})
			must(t, s.Delete(t.Context(), name))
			if _, err := s.Get(t.Context(), name); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), name) {
				t.Errorf("Get(%q): %v", name, err)
			}
		}
		expectList(t, s, "", "")
	})
}

func TestListIsInByteOrder(t *testing.T) {
	eachStore(t, func(t *testing.T, s Store) {
		names := []string{"A", "a b+c%41&?#", "a-b", "a.b/c", "a/b-c", "a/b/c", "a/b/d", "a/b0", "a0", "ä"}
		for _, name := range slices.Backward(names) {
			put(t, s, name, name)
		}
		for _, prefix := range []string{"", "a", "a/", "a/b", "a/b/", "a/b/c", "b", "../"} {
			for _, after := range []string{"", "a", "a-b", "a/", "a/b", "a/b/c", "a/b/d", "a/c", "ä"} {
				var want []Object
				for _, name := range names {
					if strings.HasPrefix(name, prefix) && name > after {
						want = append(want, Object{name, int64(len(name))})
					}
				}
				expectList(t, s, prefix, after, want...)
			}
		}
	})
}

func TestDeleteDuringList(t *testing.T) {
	eachStore(t, func(t *testing.T, s Store) {
		for i := range 7 {
			put(t, s, fmt.Sprintf("%d/%d", i/2, i), "")
		}
		for o, err := range s.List(t.Context(), "", "") {
			must(t, err)
			must(t, s.Delete(t.Context(), o.Name))
		}
		expectList(t, s, "", "")
	})
}

func TestFailedPutKeepsPreviousContent(t *testing.T) {
	eachStore(t, func(t *testing.T, s Store) {
		put(t, s, "a", "old")
		if b, ok := s.(*bucket); ok {
			b.partBytes = testPartBytes // Servers check the minimum size of parts only at the completion.
		}
		content := strings.NewReader(randomContent(3 * testPartBytes))
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for fault, err := range map[string]error{
			"size too small": s.Put(ctx, "a", content, 1),
			"size too large": s.Put(ctx, "a", content, content.Size()+1),
			"read error":     s.Put(ctx, "a", hookedReader{content, testPartBytes, func() error { return bytes.ErrTooLarge }}, content.Size()),
			"truncated":      s.Put(ctx, "a", hookedReader{content, testPartBytes, func() error { return io.EOF }}, content.Size()),
			"canceled":       s.Put(ctx, "a", hookedReader{content, testPartBytes, func() error { cancel(); return nil }}, content.Size()),
		} {
			if err == nil {
				t.Errorf("%s: Put succeeded", fault)
			}
		}
		expectContent(t, s, "a", "old")
		expectList(t, s, "", "", Object{"a", 3})
	})
}

func TestInvalidNamesAreRefused(t *testing.T) {
	eachStore(t, func(t *testing.T, s Store) {
		for _, name := range []string{"", ".", "..", "../a", "a/../b", "/a", "a/", "a//b", "a\x00", "\xff", tempPrefix + "a"} {
			_, getErr := s.Get(t.Context(), name)
			for _, err := range []error{getErr, write(t.Context(), s, name, ""), s.Delete(t.Context(), name)} {
				if err == nil || !strings.Contains(err.Error(), "invalid object name") {
					t.Errorf("%q: %v", name, err)
				}
			}
		}
		expectList(t, s, "", "")
	})
}

func TestEndedContextIsAnError(t *testing.T) {
	eachStore(t, func(t *testing.T, s Store) {
		for _, name := range []string{"a", "b", "c"} {
			put(t, s, name, "old")
		}
		for _, last := range []string{"a", "b"} { // "b" ends a page of the S3 listing.
			ctx, cancel := context.WithCancel(t.Context())
			var o Object
			var err error
			for o, err = range s.List(ctx, "", "") {
				if o.Name == last {
					cancel()
				}
			}
			cancel()
			if !errors.Is(err, context.Canceled) {
				t.Errorf("a listing that was canceled at %q ended with %v", last, err)
			}
			for call, err := range eachCall(ctx, s) {
				if !errors.Is(err, context.Canceled) {
					t.Errorf("%s: %v", call, err)
				}
			}
		}
		expectContent(t, s, "a", "old")
	})
}

// Only a directory has parents that this package creates and removes. The directories of versitygw have races of their own.
func TestConcurrentPutAndDeleteShareParents(t *testing.T) {
	s := open(t, t.TempDir())
	var group sync.WaitGroup
	for i := range 3 {
		group.Go(func() {
			name := fmt.Sprint("a/b/", i)
			for range 15 {
				putErr := write(t.Context(), s, name, name)
				got, getErr := read(t.Context(), s, name)
				_, listErr := list(t.Context(), s, "", "")
				if err := errors.Join(putErr, getErr, listErr, s.Delete(t.Context(), name)); err != nil || got != name {
					t.Errorf("%s: got %q, %v", name, got, err)
				}
			}
		})
	}
	group.Wait()
}

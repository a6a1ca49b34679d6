package filesys_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
)

func TestOS(t *testing.T) { filesystest.Run(t, filesys.OS(), t.TempDir()) }

func TestGuard(t *testing.T) {
	var refusal error
	dir, fs := t.TempDir(), filesys.Guard(filesys.OS(), func() error { return refusal })
	filesystest.Run(t, fs, t.TempDir())

	path := filepath.Join(dir, "file")
	if err := os.WriteFile(path, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	refusal = errors.New("another volume")
	_, errCreate := fs.Create(path, "")
	_, errOpen := fs.OpenReadWrite(path, "")
	for i, err := range []error{errCreate, errOpen, filesys.ReplaceFile(fs, path, nil), fs.Rename(path, path+"2"), fs.Remove(path), fs.RemoveAll(dir)} {
		if !errors.Is(err, refusal) {
			t.Errorf("change %d returned %v", i, err)
		}
	}
	if content, err := filesys.ReadFile(fs, path); string(content) != "data" {
		t.Errorf("the file holds %q (%v)", content, err)
	}
}

func TestTimePassesWhileAMutexIsContended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m filesys.Mutex
		began := time.Now()
		m.Lock()
		time.AfterFunc(time.Hour, m.Unlock)
		m.Lock()
		defer m.Unlock()
		if waited := time.Since(began); waited != time.Hour {
			t.Errorf("the second Lock returned after %v", waited)
		}
	})
}

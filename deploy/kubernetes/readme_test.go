package kubernetes_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
)

// served are the kinds that apiServer knows, by group and version.
var served = map[schema.GroupVersion][]string{
	{Version: "v1"}:                             {"Namespace", "Secret", "Service"},
	{Group: "apps", Version: "v1"}:              {"StatefulSet", "Deployment"},
	{Group: "autoscaling", Version: "v2"}:       {"HorizontalPodAutoscaler"},
	{Group: "policy", Version: "v1"}:            {"PodDisruptionBudget"},
	{Group: "networking.k8s.io", Version: "v1"}: {"NetworkPolicy"},
}

// apiServer is as much of one as kubectl needs to create things. It starts no pods.
type apiServer struct {
	objects sync.Map // by path
	decoder runtime.Decoder
}

func newAPIServer(t *testing.T) *apiServer {
	scheme := runtime.NewScheme()
	if err := corev1.AddToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	s := &apiServer{decoder: serializer.NewCodecFactory(scheme).UniversalDeserializer()}
	var groups metav1.APIGroupList
	for gv, kinds := range served {
		list := metav1.APIResourceList{GroupVersion: gv.String()}
		for _, kind := range kinds {
			plural, _ := meta.UnsafeGuessKindToResource(gv.WithKind(kind))
			list.APIResources = append(list.APIResources, metav1.APIResource{Name: plural.Resource, Kind: kind, Namespaced: kind != "Namespace"})
		}
		if gv.Group == "" {
			s.objects.Store("/api/v1", list)
			continue
		}
		s.objects.Store("/apis/"+gv.String(), list)
		groups.Groups = append(groups.Groups, metav1.APIGroup{Name: gv.Group, Versions: []metav1.GroupVersionForDiscovery{{GroupVersion: gv.String(), Version: gv.Version}}})
	}
	s.objects.Store("/api", metav1.APIVersions{Versions: []string{"v1"}})
	s.objects.Store("/apis", groups)
	return s
}

func (s *apiServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/openapi/v2" {
		return // no schemas: build holds the manifests to the API's types
	}
	at := r.URL.Path
	if r.Method == http.MethodPost {
		var err error
		if at, err = s.create(r); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
	}
	o, ok := s.objects.Load(at)
	if !ok {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(o) // kubectl fails if this does
}

func (s *apiServer) create(r *http.Request) (at string, err error) {
	if _, rest, ok := strings.Cut(r.URL.Path, "/namespaces/"); ok {
		if _, ok := s.objects.Load("/api/v1/namespaces/" + path.Dir(rest)); !ok {
			return "", fmt.Errorf("no namespace for %s", rest)
		}
	}
	var o metav1.Object = &metav1.PartialObjectMetadata{}
	body, unread := io.ReadAll(r.Body)
	if path.Base(r.URL.Path) == "secrets" { // they may come as protobuf
		secret := &corev1.Secret{}
		o, err = secret, runtime.DecodeInto(s.decoder, body, secret)
	} else {
		err = json.Unmarshal(body, o)
	}
	at = path.Join(r.URL.Path, o.GetName())
	s.objects.Store(at, o)
	return at, cmp.Or(unread, err)
}

// TestREADME runs its commands with the real kubectl: they create the pods' owners, and
// every file that a pod reads from a secret.
func TestREADME(t *testing.T) {
	if _, err := exec.LookPath("kubectl"); err != nil {
		t.Skip(err)
	}
	s := newAPIServer(t)
	server := httptest.NewServer(s)
	defer server.Close()
	followREADME(t, server.URL)
	for id, pod := range build(t).pods {
		kind, name, _ := strings.Cut(strings.ToLower(id), " ")
		if _, ok := s.objects.Load("/apis/apps/v1/namespaces/quartet/" + kind + "s/" + name); !ok {
			t.Errorf("%s was not created", id)
		}
		for _, c := range pod.Spec.Containers {
			files := s.mounted(pod.Spec.Volumes, c.VolumeMounts)
			for _, arg := range c.Args {
				if _, file, _ := strings.Cut(arg, "="); (path.Ext(file) == ".crt" || path.Ext(file) == ".key") && len(files[file]) == 0 {
					t.Errorf("%s: no secret has the file of %s", id, arg)
				}
			}
		}
	}
}

// mounted are the files that a container gets from secrets, by path.
func (s *apiServer) mounted(volumes []corev1.Volume, mounts []corev1.VolumeMount) map[string][]byte {
	files := map[string][]byte{}
	for _, v := range volumes {
		for _, m := range mounts {
			if m.Name != v.Name || v.Secret == nil {
				continue
			}
			if secret, ok := s.objects.Load("/api/v1/namespaces/quartet/secrets/" + v.Secret.SecretName); ok {
				for name, content := range secret.(*corev1.Secret).Data {
					files[path.Join(m.MountPath, name)] = content
				}
			}
		}
	}
	return files
}

// followREADME runs its blocks in a home of its own, where kubectl knows no other server.
func followREADME(t *testing.T, server string) {
	const prelude = `ln -s "$PWD/.." ~/deploy; cd
kubectl config set-cluster test --server "$SERVER"
kubectl config set-context test --cluster test
kubectl config use-context test`
	text, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	parts := strings.Split(string(text), "```")
	cluster, backup := parts[1], parts[3]
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", prelude+cluster+backup)
	cmd.Env = []string{"HOME=" + t.TempDir(), "SERVER=" + server, "PATH=" + filepath.Dir(compile(t)) + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if t.Logf("%s", out); err != nil {
		t.Fatal(err)
	}
}

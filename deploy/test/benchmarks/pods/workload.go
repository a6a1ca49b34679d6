package pods

import (
	"fmt"
	"strings"
	"sync"
)

const (
	workloadCount = 800
	namespaces    = 120
	// The encoded parts that replicas share grow to a size in this range. A pod adds about 2.5 KB.
	sharedBytesMin, sharedBytesMax = 5_800, 16_000
)

// workload holds the encoded parts that the replicas of a Deployment share.
type workload struct {
	namespace, app, replicaSet string
	labels                     message // the labels and annotations of ObjectMeta
	owner                      message
	volumes                    message // fields of PodSpec
	containers                 []*container
	fields                     string // the controller's managed fields
}

type container struct {
	name, image, imageID   string
	spec                   message
	envFields, mountFields []string
}

var workloads = sync.OnceValue(func() (all [workloadCount]*workload) {
	for n := range all {
		all[n] = newWorkload(newRandom(n, -1))
	}
	return all
})

func newWorkload(r random) *workload {
	w := &workload{namespace: newRandom(r.IntN(namespaces), -2).words(2, "-"), app: r.words(2, "-")}
	hash, uid := r.text(nameAlphabet, 10), r.uid()
	w.replicaSet = w.app + "-" + hash
	w.owner = text(1, "ReplicaSet").text(3, w.replicaSet).text(4, uid).text(5, "apps/v1").number(6, 1).number(7, 1)
	w.labels = w.labels.pair(11, "app.kubernetes.io/name", w.app).pair(11, "app.kubernetes.io/version", r.version()).
		pair(11, "pod-template-hash", hash).pair(12, "checksum/config", r.hex(64))
	size := sharedBytesMin + int(r.Float64()*r.Float64()*(sharedBytesMax-sharedBytesMin))
	for range 1 + r.IntN(size/2900) {
		w.containers = append(w.containers, newContainer(r))
	}
	annotations, volumes := []string{leaves("checksum/config")}, []string(nil)
	for w.size() < size {
		switch c := w.containers[r.IntN(len(w.containers))]; r.IntN(8) {
		case 0:
			volumes = append(volumes, w.addVolume(r, c))
		case 1:
			key := r.words(1, "") + ".example.com/" + r.words(2, "-")
			w.labels, annotations = w.labels.pair(12, key, r.setting()), append(annotations, leaves(key))
		default:
			c.addVariable(r)
		}
		w.setFields(uid, annotations, volumes)
	}
	return w
}

func (w *workload) size() int {
	size := len(w.labels) + len(w.volumes) + len(w.fields)
	for _, c := range w.containers {
		size += len(c.spec)
	}
	return size
}

var (
	labelFields     = field("labels", leaves("app.kubernetes.io/name app.kubernetes.io/version pod-template-hash"))
	specFields      = leaves("dnsPolicy enableServiceLinks restartPolicy schedulerName securityContext serviceAccountName terminationGracePeriodSeconds")
	probeFields     = field("httpGet", leaves("path port scheme")) + "," + leaves("failureThreshold initialDelaySeconds periodSeconds timeoutSeconds")
	containerFields = strings.Join([]string{
		leaves("args image imagePullPolicy name ports terminationMessagePath terminationMessagePolicy"),
		field("livenessProbe", probeFields), field("readinessProbe", probeFields),
		field("resources", field("limits", leaves("cpu memory")), field("requests", leaves("cpu memory"))),
	}, ",")
)

func (w *workload) setFields(ownerUID string, annotations, volumes []string) {
	var containers []string
	for _, c := range w.containers {
		containers = append(containers, item("name", c.name, field("env", c.envFields...), containerFields, field("volumeMounts", c.mountFields...)))
	}
	w.fields = "{" + field("metadata", field("annotations", annotations...), labelFields, field("ownerReferences", item("uid", ownerUID))) +
		"," + field("spec", field("containers", containers...), specFields, field("volumes", volumes...)) + "}"
}

// addVolume mounts a new volume in c, and returns the volume's managed fields.
func (w *workload) addVolume(r random, c *container) string {
	name, path, object := r.words(2, "-"), "/etc/"+r.words(2, "/"), text(1, r.words(2, "-")+"-"+r.text(nameAlphabet, 10))
	source, fields := sub(19, sub(1, object).number(3, 0o644)), field("configMap", leaves("defaultMode name"))
	if r.IntN(2) == 0 {
		source, fields = sub(6, object.number(3, 0o644)), field("secret", leaves("defaultMode secretName"))
	}
	w.volumes = w.volumes.sub(1, text(1, name).sub(2, source))
	c.spec = c.spec.sub(9, text(1, name).number(2, 1).text(3, path))
	c.mountFields = append(c.mountFields, item("mountPath", path, leaves("mountPath name readOnly")))
	return item("name", name, leaves("name"), fields)
}

func newContainer(r random) *container {
	repository, port := "registry.example.com/"+r.words(3, "/"), 1024+r.IntN(9000)
	c := &container{name: r.words(2, "-"), image: repository + ":" + r.version(), imageID: repository + "@sha256:" + r.hex(64)}
	c.spec = text(1, c.name).text(2, c.image)
	for range 1 + r.IntN(5) {
		c.spec = c.spec.text(4, "--"+r.words(2, "-")+"="+r.setting())
	}
	cpu := text(1, "cpu").sub(2, text(1, fmt.Sprint(50+50*r.IntN(19), "m")))
	memory := text(1, "memory").sub(2, text(1, fmt.Sprint(64+64*r.IntN(15), "Mi")))
	probe := func() message {
		get := text(1, "/"+r.words(2, "/")).sub(2, number(2, port)).text(4, "HTTP")
		return sub(1, sub(2, get)).number(2, r.IntN(60)).number(3, 1+r.IntN(5)).number(4, 5+r.IntN(25)).number(6, 3)
	}
	c.spec = c.spec.sub(6, text(1, "http").number(3, port).text(4, "TCP")).sub(8, sub(1, cpu).sub(1, memory).sub(2, cpu).sub(2, memory)).
		sub(10, probe()).sub(11, probe()).text(13, "/dev/termination-log").text(14, "IfNotPresent").text(20, "File")
	return c
}

func (c *container) addVariable(r random) {
	name := strings.ToUpper(r.words(2+r.IntN(2), "_"))
	variable, fields := text(1, name).text(2, r.setting()), leaves("name value")
	if r.IntN(4) == 0 {
		variable = text(1, name).sub(3, sub(4, sub(1, text(1, r.words(2, "-"))).text(2, r.words(1, ""))))
		fields = leaves("name") + "," + field("valueFrom", leaves("secretKeyRef"))
	}
	c.spec, c.envFields = c.spec.sub(7, variable), append(c.envFields, item("name", name, fields))
}

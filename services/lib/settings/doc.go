// Package settings sets the flags of a command from the environment and from a configuration file. The
// sources are, in order of precedence:
//
//	command line   --data-dir=/data
//	environment    QUARTET_STORED_DATA_DIR=/data
//	file           --config-file=quartet.yaml
//	default        the value that --help shows
//
// The file is YAML and uses the flag names as keys. A repeatable flag takes a list. A section with the name
// of a command applies only to that command, and overrides the top-level keys. One file can therefore
// configure a whole cluster:
//
//	log-level: info
//	consensusd:
//	  data-dir: /data
//	  member:
//	    - name=m1,peer=http://10.0.0.1:2480
//	    - name=m2,peer=http://10.0.0.2:2480
//	stored:
//	  data-dir: /data
//	  member-consensus: [10.0.0.1:2480, 10.0.0.2:2480]
//
// A flag declares its own spellings, prerequisite and secrets with a [Property], so this package knows no flag by name.
//
// All invalid settings are reported together. An error in the file includes its line number.
package settings

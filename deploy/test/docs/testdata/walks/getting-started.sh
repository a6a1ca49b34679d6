{{getting-started: quartet up}}
ready
cluster=--endpoints=127.0.0.1:2380 ready
{{getting-started: curl}}
holds /hello world
{{getting-started: lease grant}}
{{getting-started: quartet status}}
curl -fsS 127.0.0.1:2378 | grep '<title>Quartet'
{{getting-started: kill}}
wait

quartet member --listen-metrics-urls http://127.0.0.1:2381 &
ready
{{monitoring: readyz}}
eventually quartet top
{{console: quartet top}}

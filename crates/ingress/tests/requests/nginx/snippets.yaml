# Snippets of an Ingress with the path /app. Each case is a request (method and target, then headers) and parts of the response, whose
# body is the request that the backend got. `!` marks a part that must be absent. nginx 1.22 with headers-more passes the same cases.
- configuration: |
    more_set_headers "X-Frame-Options: DENY" 'X-Policy: a; b';  # comment
    more_clear_headers X-Debug-*;
    proxy_hide_header X-Powered-By;
    add_header X-Success 1;
    add_header X-Always $request_method always;
    proxy_set_header Origin "";
    proxy_set_header X-Hops $proxy_add_x_forwarded_for;
    more_set_input_headers "X-In: $arg_a";
    if ($http_user_agent ~* "(bad|worse)bot") { return 403; }
    if ( $request_method = OPTIONS ) { add_header X-Preflight 1; return 204; }
  cases:
  - [["GET /app?a=1", "Origin: x", "X-Forwarded-For: 192.0.2.1"], ["x-in: 1", "!origin", "x-hops: 192.0.2.1, 127.0.0.1"]]
  - [[GET /app], ["x-frame-options: DENY", "x-policy: a; b", "!x-debug", "!x-powered", x-success]]
  - [[GET /app, "User-Agent: a BadBot"], ["1.1 403", x-frame-options, "x-always: GET", "!x-success"]]
  - [[OPTIONS /app], ["1.1 204", x-preflight, x-frame-options, "!x-always"]]
- configuration: |
    rewrite ^(/app)$ $1/ permanent;
    rewrite ^/app/away(.*) https://new$1?;
    rewrite ^/app/v1/(.*)$ /$1?v=1 break;
    rewrite ^/app/old/(.*) /app/new/$1 last;
    rewrite ^/app/loop /app/loop;
    proxy_set_header X-Original $request_uri;
    location ~ \.bak$ { return 410; }
  cases:
  - [["GET /app?x"], ["1.1 301", "location: http://", "/app/?x\r"]]
  - [["GET /app/away/a?x"], ["1.1 302", "location: https://new/a\r"]]
  - [["GET /app/v1/a%20b%3F?x"], ["GET /a%20b%3F?v=1&x "]]
  - [[GET /app/old/a], ["GET /app/new/a ", "x-original: /app/old/a"]]
  - [[GET /app/loop], ["1.1 500"]]
  - [[GET /app/a.bak], ["1.1 410"]]
- server: |
    server_tokens off;
    rewrite ^/.well-known/(.*) /app/$1 last;
    set $block "";
    if ($uri ~ "^/app/top secret$") { set $block a; }
    if ($cookie_staff != "1") { set $block "${block}b"; }
    if ($block = ab) { return 401; }
    location = /robots.txt { default_type text/plain; return 200 "Disallow: /\n"; }
    location ~* "^/app/(metrics|actuator)" { deny all; }
    location ^~ /app/metrics/moved { return 302 $scheme://new; }
    location /app/internal { internal; }
    location /app/files { allow 127.0.0.1; deny all; }
    location /a { return 418; }
  cases:
  - [[GET /.well-known/a], ["GET /app/a "]]
  - [[GET /.well-known/metrics], ["1.1 403"]]
  - [[GET /app/top%20secret], ["1.1 401"]]
  - [[GET /app/top%20secret%0a], ["1.1 401"]]
  - [[GET /app/top%20secret, "Cookie: staff=1"], [200 OK]]
  - [[GET /robots.txt], [200 OK, text/plain, "Disallow: /\n"]]
  - [[GET /app/x/..//%4Detrics], ["1.1 403"]]
  - [[GET /app/metrics/moved], ["location: http://new\r"]]
  - [[GET /app/internal/a], ["1.1 404"]]
  - [[GET /app/files], ["1.1 404"]]
  - [[GET /about], ["1.1 418"]]
  - [[GET /other], ["1.1 404"]]
- server: allow 192.0.2.0/24; deny all;
  cases: [[[GET /app], ["1.1 403"]]]
- server: deny all;
  configuration: allow 127.0.0.0/8; deny all;
  cases: [[[GET /app], [200 OK]], [[GET /other], ["1.1 403"]]]

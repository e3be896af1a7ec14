// Real Caddy and nginx, with the site that `tallyman setup` writes for a server.
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import https from 'node:https'
import { freePort, HANG_MS, Process, TALLYMAN } from './server.mjs'

// Each writes a configuration that keeps the site on loopback, and returns the command that runs it.
export const PROXIES = {
  caddy(dir, site) {
    const options = 'admin off\nauto_https disable_redirects\nskip_install_trust\ndefault_bind 127.0.0.1\ngrace_period 1s'
    fs.writeFileSync(`${dir}/Caddyfile`, `{\n${options}\n}\n${site}`)
    return ['caddy', 'run', '--adapter', 'caddyfile', '--config', `${dir}/Caddyfile`]
  },
  nginx(dir, site) {
    const temp = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((name) => `${name}_temp_path ${name};`)
    fs.writeFileSync(`${dir}/nginx.conf`, `daemon off; master_process off; pid pid; error_log stderr; events {}
      http { access_log off; ${temp.join(' ')}\n${site.replace(/listen (.*\n).*listen .*\n/, 'listen 127.0.0.1:$1')}}`)
    return ['/usr/sbin/nginx', '-p', dir, '-c', 'nginx.conf']
  },
}

export async function startProxy(world, name, server) {
  const dir = fs.mkdtempSync(`${world.dir}/${name}`)
  const url = `https://127.0.0.1:${await freePort()}`
  const run = (program, ...args) => execFileSync(program, args, { cwd: dir, stdio: 'pipe', timeout: HANG_MS })
  run('openssl', 'req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=test',
    '-addext', 'subjectAltName=IP:127.0.0.1', '-out', 'cert.pem', '-keyout', 'key.pem')
  fs.writeFileSync(`${dir}/tallyman.json`, JSON.stringify({ listen: new URL(server.url).host }))
  run(TALLYMAN, 'setup', '--public-url', url, '--config', 'tallyman.json', '--proxy', name, '--proxy-config', 'site',
    '--certificate', `${dir}/cert.pem`, '--certificate-key', `${dir}/key.pem`)

  const command = PROXIES[name](dir, fs.readFileSync(`${dir}/site`, 'utf8'))
  const ca = fs.readFileSync(`${dir}/cert.pem`)
  const proxy = new Process(`${dir}.log`)
  world.closing.push(() => proxy.stop())
  await proxy.launch('env', [`HOME=${dir}`, ...command], () => new Promise((resolve, reject) => {
    const options = { ca, agent: false }
    https.get(`${url}/readyz`, options, (res) => resolve(res.resume().statusCode === 200)).on('error', reject)
  }))
  return { url, ca }
}

// Spanish messages that the first screen does not need.

import type { LazyMessages } from './lazy-en.ts'

export const lazyEs: LazyMessages = {
  notificationTexts: {
    done: (name) => ({ title: 'Descarga completa', body: name }),
    failed: (name, problem) => ({ title: 'Error en un torrent', body: `${name}: ${problem}` }),
    test: () => ({ title: 'Skep', body: 'Las notificaciones funcionan en este dispositivo.' }),
  },
  notifications: 'Notificaciones',
  enableNotifications: 'Activar las notificaciones en este dispositivo',
  notificationSource: 'De tu agente: cuando una descarga se completa o falla.',
  pushUnavailable:
    'Este navegador no dispone de servicio push. Las notificaciones solo aparecen mientras Skep está abierto.',
  notificationsEncrypted:
    'Las notificaciones se cifran para este dispositivo. El servicio push no puede leerlas.',
  installFirst:
    'Para recibir notificaciones, instala Skep como aplicación: elige "Instalar" o "Añadir a pantalla de inicio" en el menú del navegador.',
  install: 'Instalar',
  needsTls: 'Las notificaciones requieren HTTPS o localhost.',
  notificationsBlocked:
    'Las notificaciones están bloqueadas. Permítelas en los ajustes del navegador o del dispositivo.',
  sendTest: 'Enviar una notificación de prueba',
  testSent: 'Notificación de prueba enviada.',
  incomingConnections: 'Conexiones entrantes',
  reachability: {
    reachable: 'Funcionan. Un par se ha conectado desde Internet.',
    mapped: 'El router redirige el puerto. Ningún par se ha conectado aún desde Internet.',
    'public-address':
      'El agente tiene una dirección pública, pero ningún par se ha conectado aún. Comprueba que su cortafuegos permite el puerto.',
    searching: 'Pidiendo al router que redirija el puerto.',
    'mapping-failed':
      'Probablemente bloqueadas. Activa UPnP o NAT-PMP en el router, o redirige el puerto al agente (TCP y UDP).',
    'mapping-off':
      'Ningún par se ha conectado aún desde Internet. Redirige el puerto en el router o la VPN (TCP y UDP), o inicia el agente con --port-mapping on.',
    'double-nat':
      'Probablemente bloqueadas, porque el router está detrás de otro NAT. Redirige el puerto también allí, o pide una dirección pública a tu proveedor.',
    loopback: 'Bloqueadas, porque el agente solo escucha en loopback. Cambia --listen-host.',
    proxied: 'Bloqueadas, porque el agente usa un proxy. Solo puede iniciar conexiones a otros pares.',
  },
  listenPort: (port: number) => `Puerto de escucha: ${port}`,
  forwardedPort: (port: number, protocol: string) => `Puerto externo: ${port} (${protocol})`,
  dataUsage: 'Uso de datos',
  dataSaver: 'Ahorro de datos',
  dataSaverText:
    'Actualiza cada cinco segundos en vez de cuatro veces por segundo y omite los mapas de piezas.',
  seeding: 'Compartición',
  slowSeeding: 'Limitar la subida al alcanzar un ratio',
  slowSeedingText:
    'Los torrents se siguen compartiendo a menor velocidad. El límite no se aplica mientras seas la única semilla.',
  shareRatio: 'Ratio',
  slowSeedingLimit: 'Límite de subida por torrent',
  slowed: 'Ratio alcanzado. La velocidad de subida está limitada.',
  chooseLimit: 'Elige al menos un límite.',
  lowerLimit: 'Si tu límite normal es más bajo, se sigue aplicando.',
  format: 'Formato',
  formats: { v1: 'v1 (todos los clientes)', hybrid: 'Híbrido (v1 y v2)', v2: 'Solo v2' },
  formatText: 'Transmission 3, aria2 y rtorrent necesitan v1.',
  withPasskeys: 'Incluir todas las URL de trackers',
  trackersOmitted: (n: number) =>
    n === 1
      ? 'Se omitió o acortó 1 URL de tracker porque puede contener tu passkey.'
      : `Se omitieron o acortaron ${n} URL de trackers porque pueden contener tu passkey.`,
  passkeysIncluded: 'Quien reciba este enlace podrá usar tu passkey.',
  labels: 'Etiquetas',
  newLabel: 'Etiqueta nueva',
  addLabel: 'Añadir',
  removeLabel: (label) => `Quitar la etiqueta ${label}`,
  save: 'Guardar',
  relayProgress: (share) => `Descargando a través del relé: ${share}`,
  tooLarge: (max) =>
    `El relé admite archivos de hasta ${max}. Conéctate directamente al agente para guardar este archivo.`,
  removeAdopted: 'Incluir los archivos que Skep no descargó',
  filesKept: (n) => (n === 1 ? '1 archivo se quedó en su sitio' : `${n} archivos se quedaron en su sitio`),
  keptReasons: {
    adopted: 'No los descargó Skep',
    modified: 'Modificados por otro programa',
    shared: 'En uso por otro torrent',
    outside: 'Tras un enlace que sale de las carpetas permitidas',
    unreachable: 'Falta la carpeta',
    symlink: 'Tras un enlace simbólico',
    readonly: 'Su carpeta es de solo lectura',
    duplicate: 'El destino ya tenía el mismo archivo',
  },
  moreFiles: (n) => `y ${n} más`,
  savedAs: 'Guardado como',
  noEvents: 'No hay eventos desde que se inició el agente.',
  webSeed: 'Semilla web',
  failedFiles: (count: number) => (count === 1 ? '1 archivo falló' : `${count} archivos fallaron`),
  eventKinds: {
    started: 'Iniciado',
    paused: 'En pausa',
    metadata: 'Metadatos recibidos',
    queued: 'En cola',
    'goal-reached': 'Objetivo de compartición alcanzado',
    'hook-error': 'Error del hook:',
    'source-error': 'No se puede obtener el archivo .torrent del enlace magnet:',
    complete: 'Completado',
    failed: 'Error:',
    moved: 'Movido a',
    conflict: 'Conflicto de nombres:',
    'disk-error': 'Error de disco:',
    'disk-ready': 'Disco disponible de nuevo',
    'hash-failed': 'Una pieza no superó la verificación y se descargará de nuevo',
    banned: 'Par bloqueado:',
    'tracker-working': 'Tracker operativo:',
    'tracker-error': 'Error del tracker:',
  },
  responseFrom: (name) => `respuesta de ${name}`,
  backupTracker: 'tracker de reserva',
  announcing: 'anunciando',
  nextAnnounce: (time) => `próximo anuncio en ${time}`,
}

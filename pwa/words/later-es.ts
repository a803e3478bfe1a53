// The same in Spanish.

import type { LaterWords } from './later-en.ts'

export const laterEs: LaterWords = {
  notices: {
    done: (name) => ({ title: 'Descarga completa', body: name }),
    failed: (name, problem) => ({ title: 'Una descarga te necesita', body: `${name}: ${problem}` }),
    dying: (name, minutes) => ({
      title: 'Un enjambre pierde su última semilla',
      body: `${name}: hace ${minutes} minutos que nadie lo tiene entero. Compártelo otra vez o se perderá.`,
    }),
    test: () => ({ title: 'Skep', body: 'Las notificaciones llegan a este dispositivo.' }),
  },
  notifications: 'Notificaciones',
  tellMe: 'Avisarme en este dispositivo',
  byAgent: 'De tu agente: una descarga está completa o no puede seguir.',
  byCluster: 'De tu clúster: un enjambre que compartes ha perdido su última semilla.',
  byPage: 'Este navegador no tiene aquí servicio push: te avisa mientras Skep está abierto.',
  private: 'Solo este dispositivo puede leerlas; el servicio push de su navegador ve que llegó algo.',
  installFirst:
    'Las notificaciones llegan cuando Skep es una aplicación en este dispositivo. Su navegador la instala: "Instalar" o "Añadir a pantalla de inicio".',
  install: 'Instalar',
  needsTls:
    'Necesitan una dirección que empiece por https:// o un navegador en la misma máquina que el agente.',
  blocked: 'Este dispositivo bloquea las notificaciones de Skep. Se permiten de nuevo en sus ajustes.',
  sendTest: 'Enviar una prueba',
  sent: 'Enviada. Debería llegar enseguida.',
  data: 'Datos',
  saver: 'Ahorrar datos',
  saverText:
    'Las novedades llegan cada cinco segundos en vez de cuatro veces por segundo, sin mapas de piezas.',
  giving: 'Al compartir',
  slowAfter: 'Seguir despacio tras dar lo suficiente',
  slowText: 'Nada se detiene: sigue ahí para los demás. Si tu semilla es la única, sigue a toda velocidad.',
  fromRatio: 'Desde el ratio',
  slowly: 'Cada uno, como mucho',
  slowed: 'Ya ha dado lo suficiente y sigue despacio.',
  chooseLimit: 'Elige al menos un límite.',
  lowerLimit: 'Si tu límite normal es más bajo, se sigue aplicando.',
  format: 'Formato',
  formats: { v1: 'v1 (todos los clientes)', hybrid: 'Híbrido (v1 y v2)', v2: 'Solo v2' },
  formatText: 'Transmission 3, aria2 y rtorrent necesitan v1.',
  withPasskeys: 'Incluir todas las URL de trackers',
  trackersLeftOut: (n: number) =>
    n === 1
      ? 'Se omitió o acortó 1 URL de tracker porque puede contener tu passkey.'
      : `Se omitieron o acortaron ${n} URL de trackers porque pueden contener tu passkey.`,
  passkeysIncluded: 'Quien reciba este enlace podrá usar tu passkey.',
  labels: 'Etiquetas',
  newLabel: 'Etiqueta nueva',
  addLabel: 'Añadir',
  removeLabel: (label) => `Quitar la etiqueta ${label}`,
  save: 'Guardar',
  comes: (share) => `Viene a través de tu clúster y estará listo cuando haya llegado entero: ${share}`,
  tooLarge: (most) =>
    `A través de un clúster se pueden guardar archivos de hasta ${most}. Para este, abre la página en la dirección propia del agente.`,
  nothingHappened: 'No ha pasado nada desde que arrancó el agente.',
  webSeed: 'Semilla web',
  failedFiles: (count: number) => (count === 1 ? '1 archivo falló' : `${count} archivos fallaron`),
  happened: {
    started: 'En marcha',
    paused: 'En pausa',
    learnt: 'Metadatos recibidos',
    source: 'No se puede obtener el archivo .torrent del enlace magnet:',
    complete: 'Completo',
    failed: 'Detenido:',
    moved: 'Movido a',
    conflict: 'Conflicto de nombres:',
    disk: 'El disco se niega:',
    ready: 'El disco vuelve a estar disponible',
    wrong: 'Una pieza era incorrecta y se pide de nuevo',
    banned: 'Se vetó a un par:',
    answers: 'Un tracker responde:',
    silent: 'Un tracker falla:',
  },
  answered: (name) => `respondió ${name}`,
  spare: 'se le pregunta si fallan los anteriores',
  asks: 'se le pregunta ahora',
  next: (time) => `siguiente en ${time}`,
}

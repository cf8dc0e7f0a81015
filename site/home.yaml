layout: home
title: Consensus for Node.js
hero:
  text: Several machines, one answer.
  tagline: >-
    Quorate brings consensus to Node.js. Keep the state of your service when a machine dies, or
    write a protocol of your own.
  actions:
    - { theme: brand, text: Replicate a service, link: /learn/service }
    - { theme: alt, text: Write a protocol, link: /learn/first-protocol }
    - { theme: alt, text: Break one in the playground, link: /playground }

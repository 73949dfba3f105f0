//! Where a CPU reports each feature, and what xl calls it. The words are in the order of Xen's feature sets
//! (`public/arch-x86/cpufeatureset.h`). The names are those that Xen 4.17 or 4.20 can show to a guest.

use Register::{Cpuid, Msr};

/// A 32-bit register in which a CPU reports features.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Register {
    /// A CPUID result: the leaf, the subleaf (`u32::MAX` if there is none), and 0 to 3 for eax to edx.
    Cpuid(u32, u32, u8),
    /// The number of a model-specific register, and the lowest of the 32 bits.
    Msr(u32, u8),
}

const ANY: u32 = u32::MAX;
const EAX: u8 = 0;
const EBX: u8 = 1;
const ECX: u8 = 2;
const EDX: u8 = 3;

/// The feature registers, each with its features as BIT:NAME. Hosts exchange them in this order, so append new ones.
#[rustfmt::skip]
pub const WORDS: [(Register, &str); 19] = [
    (Cpuid(1, ANY, EDX), "0:fpu 1:vme 2:de 3:pse 4:tsc 5:msr 6:pae 7:mce 8:cx8 9:apic 11:sep 12:mtrr 13:pge \
        14:mca 15:cmov 16:pat 17:pse36 19:clfsh 22:acpi 23:mmx 24:fxsr 25:sse 26:sse2 27:ss 28:htt"),
    (Cpuid(1, ANY, ECX), "0:sse3 1:pclmulqdq 5:vmx 9:ssse3 12:fma 13:cx16 17:pcid 19:sse4-1 20:sse4-2 21:x2apic \
        22:movbe 23:popcnt 24:tsc-deadline 25:aesni 26:xsave 27:osxsave 28:avx 29:f16c 30:rdrand 31:hypervisor"),
    (Cpuid(0x8000_0001, ANY, EDX), "11:syscall 20:nx 22:mmxext 25:ffxsr 26:page1gb 27:rdtscp 29:lm 30:3dnowext 31:3dnow"),
    (Cpuid(0x8000_0001, ANY, ECX), "0:lahf-lm 1:cmp-legacy 2:svm 4:cr8-legacy 5:abm 6:sse4a 7:misalignsse 8:3dnowprefetch \
        11:xop 16:fma4 21:tbm 26:dbext 30:addr-msk-ext"),
    (Cpuid(0xd, 1, EAX), "0:xsaveopt 1:xsavec 2:xgetbv1 3:xsaves"),
    (Cpuid(7, 0, EBX), "0:fsgsbase 1:tsc-adjust 3:bmi1 4:hle 5:avx2 6:fdp-excp-only 7:smep 8:bmi2 9:erms \
        10:invpcid 11:rtm 13:no-fpu-sel 14:mpx 16:avx512f 17:avx512dq 18:rdseed 19:adx 20:smap 21:avx512-ifma \
        23:clflushopt 24:clwb 26:avx512pf 27:avx512er 28:avx512cd 29:sha 30:avx512bw 31:avx512vl"),
    (Cpuid(7, 0, ECX), "0:prefetchwt1 1:avx512-vbmi 2:umip 3:pku 4:ospke 6:avx512-vbmi2 8:gfni 9:vaes \
        10:vpclmulqdq 11:avx512-vnni 12:avx512-bitalg 14:avx512-vpopcntdq 22:rdpid 25:cldemote 27:movdiri \
        28:movdir64b 31:pks"),
    (Cpuid(0x8000_0007, ANY, EDX), "8:itsc"),
    (Cpuid(0x8000_0008, ANY, EBX), "0:clzero 2:rstr-fp-err-ptrs 12:ibpb 14:ibrs 15:amd-stibp 16:ibrs-always \
        17:stibp-always 18:ibrs-fast 19:ibrs-same-mode 20:no-lmsl 24:amd-ssbd 25:virt-ssbd 26:ssb-no 28:psfd \
        29:btc-no 30:ibpb-ret"),
    (Cpuid(7, 0, EDX), "2:avx512-4vnniw 3:avx512-4fmaps 4:fsrm 8:avx512-vp2intersect 10:md-clear \
        11:rtm-always-abort 14:serialize 16:tsxldtrk 23:avx512-fp16 26:ibrsb 27:stibp 28:l1d-flush 29:arch-caps \
        31:ssbd"),
    (Cpuid(7, 1, EAX), "0:sha512 1:sm3 2:sm4 4:avx-vnni 5:avx512-bf16 7:cmpccxadd 10:fzrm 11:fsrs 12:fsrcs \
        19:wrmsrns 23:avx-ifma"),
    (Cpuid(0x8000_0021, ANY, EAX), "0:no-nest-bp 1:fs-gs-ns 2:lfence-dispatch 5:verw-clear 6:nscb 8:auto-ibrs 10:amd-fsrs \
        11:amd-fsrc 18:epsf 19:fsrsc 20:amd-prefetchi 27:sbpb 28:ibpb-brtype 29:srso-no 30:srso-us-no"),
    (Cpuid(7, 1, EBX), ""),
    (Cpuid(7, 2, EDX), "0:intel-psfd 1:ipred-ctrl 2:rrsba-ctrl 4:bhi-ctrl 5:mcdt-no"),
    (Cpuid(7, 1, ECX), ""),
    (Cpuid(7, 1, EDX), "4:avx-vnni-int8 5:avx-ne-convert 10:avx-vnni-int16 14:prefetchi"),
    (Msr(0x10a, 0), "0:rdcl-no 1:eibrs 2:rsba 4:intel-ssb-no 5:mds-no 6:if-pschange-mc-no 8:taa-no \
        13:sbdr-ssdp-no 14:fbsdp-no 15:psdp-no 17:fb-clear 19:rrsba 20:bhi-no 24:pbrsb-no 26:gds-no 27:rfds-no \
        28:rfds-clear"),
    (Msr(0x10a, 32), "30:its-no"),
    (Cpuid(0x8000_0021, ANY, ECX), "1:tsa-sq-no 2:tsa-l1-no"),
];

/// Bits that describe the topology, the guest's own settings, or a flaw of the CPU. No guest needs them.
pub const NO_FEATURES: [&str; 10] =
    ["htt", "cmp-legacy", "osxsave", "ospke", "fdp-excp-only", "no-fpu-sel", "no-lmsl", "fs-gs-ns", "rsba", "rrsba"];

/// xl's name for a bit of a word.
pub fn name(word: usize, bit: u32) -> Option<&'static str> {
    let (_, features) = WORDS.get(word)?;
    let mut named = features.split(' ').filter_map(|entry| entry.split_once(':'));
    named.find(|(at, _)| at.parse() == Ok(bit)).map(|(_, name)| name)
}
